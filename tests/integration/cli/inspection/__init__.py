"""The commands that inspect and explain proxies and policies."""
