"""Generate the Envoy listeners, routes, clusters and endpoints that carry a proxy's traffic.

Each resource is built by one derivation.
"""
