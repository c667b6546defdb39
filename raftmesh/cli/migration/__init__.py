"""`raftmesh migrate kuma`: copy the resources of a running Kuma into this cluster."""
