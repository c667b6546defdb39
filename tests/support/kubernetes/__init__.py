"""A real Kubernetes cluster for tests (docs/kubernetes-rig.md)."""
