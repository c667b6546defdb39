"""Compare raftmesh with Kuma on a real Kubernetes cluster, each installed by its Helm chart."""
