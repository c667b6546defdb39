"""raftmesh: a service-mesh control plane for Envoy that needs no database."""
