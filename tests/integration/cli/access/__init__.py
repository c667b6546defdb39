"""The commands that log in, allow calls and revoke tokens."""
