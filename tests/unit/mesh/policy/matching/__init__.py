"""Matching a targetRef to proxies and destinations."""
