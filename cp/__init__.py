"""Run the control plane: its HTTP API, its servers for proxies and zones, its CAs and its controllers.

Begin with process/worker.py, which lists the components of a worker, and with write/writer.py for the path of a write.
"""
