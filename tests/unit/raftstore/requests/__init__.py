"""Pending requests, and forwarding them to the leader."""
