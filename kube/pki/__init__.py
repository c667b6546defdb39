"""Certificate authorities that are reached through the API server."""
