"""What sidecars cost, and what they do about a bad instance."""
