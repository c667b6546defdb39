"""The commands that name, join and manage zones."""
