"""The Kubernetes extension, including its use of cert-manager."""
