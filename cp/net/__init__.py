"""Provide the networking that the control plane's servers and HTTP clients share.

This includes listeners, request and response bodies, and the limits for slow or unauthenticated clients.
"""
