"""A real Kubernetes cluster for tests (docs/development/kubernetes-rig.md)."""
