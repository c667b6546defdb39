"""The Helm chart, and raftmesh on a real Kubernetes cluster."""
