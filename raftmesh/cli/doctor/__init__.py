"""Implement `raftmesh doctor`, which reports the problems of replicas, meshes, proxies and pods, with remedies."""
