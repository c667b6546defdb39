"""Passthrough, direct access and on-demand destinations, judged by real requests."""
