"""What a proxy needs to know of the mesh, independent of the proxy that gets it.

    inputs/    what derivations read from the view: destinations, endpoints, policy configs, other zones
    identity/  the certificates that proxies present, and the identities that they accept
    others     the values from which a generator builds listeners, routes and clusters

Generators (xds/envoy) import this package, and never the other way round.
"""
