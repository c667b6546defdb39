"""The server through which workers reach the store."""
