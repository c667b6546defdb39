"""The Kubernetes extension without a cluster: node agent installers and replica volumes."""
