"""Manages the Envoy process: it runs or adopts Envoy, drains it, and replaces it without failing requests.

It also adjusts Envoy's bootstrap, and provides a client for its admin interface.
"""
