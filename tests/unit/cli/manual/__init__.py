"""The help texts, their command groups and their examples."""
