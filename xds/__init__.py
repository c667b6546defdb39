"""Derive each proxy's configuration from the mesh's resources, and serve it over xDS.

Begin with envoy/plans/sidecar.py for what a sidecar gets, and with server/ads_server.py for how it is sent.
"""
