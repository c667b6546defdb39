"""The mutual-TLS transport between replicas."""
