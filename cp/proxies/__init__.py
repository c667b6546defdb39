"""Serve the data-plane proxies, track their lifecycle, and remember the destinations that they load on demand."""
