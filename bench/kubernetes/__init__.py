"""raftmesh beside Kuma on a real Kubernetes cluster, each installed by its Helm chart."""
