"""The collection of traffic statistics and failure reasons."""
