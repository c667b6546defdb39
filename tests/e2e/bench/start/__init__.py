"""The startup benchmark."""
