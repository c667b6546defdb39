"""Implements the data-plane runner (`raftmesh dp run`), which bootstraps and supervises the Envoy beside a service.

Begin with runner.py, which has launcher.py start Envoy. Then read services.py: it starts DNS, access logs and metrics.
"""
