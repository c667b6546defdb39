"""The join tokens of zones."""
