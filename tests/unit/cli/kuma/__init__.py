"""The translation of Kuma's command-line arguments."""
