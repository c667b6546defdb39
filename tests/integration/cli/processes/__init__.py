"""The commands that start, install and join control planes."""
