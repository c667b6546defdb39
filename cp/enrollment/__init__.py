"""Decide how proxies and zones exchange join tokens for their own tokens, and readmit proxies with expired ones.

This package also publishes each replica's URLs, and deletes the records of expired tokens.
"""
