"""The diagnosis that needs a control plane: its settings, its replicas, or the reported traffic."""
