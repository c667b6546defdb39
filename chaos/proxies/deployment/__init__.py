"""The models that depend on a case of chaos/workloads: resources, xDS clients, credentials, and Kubernetes."""
