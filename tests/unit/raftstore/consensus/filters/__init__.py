"""The message filters for elections, appends and read indexes."""
