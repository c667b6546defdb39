"""Run the core of the control plane: its HTTP API, its servers for proxies and zones, its CAs and its controllers.

Begin with process/worker.py, which lists the components of a worker, and with write/writer.py for the path of a write.
This package does not import its extensions, `observe` and `kube`; process/extensions.py loads them by name.
"""
