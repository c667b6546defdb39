"""Build the simulated deployment for a case of chaos/workloads: its resources, xDS clients, tokens and Kubernetes."""
