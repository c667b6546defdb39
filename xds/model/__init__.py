"""Extract from the mesh's resources the facts that a proxy's configuration depends on, for Envoy and gRPC alike.

    inputs/    what derivations read from the view: destinations, endpoints, policy configs, other zones
    identity/  the certificates that proxies present, and the identities that they accept
    others     the values from which a generator builds listeners, routes and clusters

The generators (xds/envoy and xds/grpc) import this package, and never the other way round.
"""
