"""Proxy health checks and status reports."""
