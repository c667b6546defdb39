"""`raftmesh up`: a complete mesh on one machine, and the scenario that demonstrates it.

It starts three replicas with TLS between them, a service `web` that calls two instances of `backend`, an Envoy for
each service, and a client that sends requests continuously.
"""
