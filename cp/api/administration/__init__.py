"""Serve the endpoints that administer the control plane: its cluster, tokens, logins, encryption and zone links.

The health, metrics and web UI endpoints are here, too.
"""
