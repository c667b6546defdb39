"""Run the demo of `raftmesh up`: a complete mesh on one machine, and a scripted scenario that demonstrates it.

It starts three replicas with TLS between them, a service `web` that calls two instances of `backend`, an Envoy for
each service, and a client that sends requests continuously.
"""
