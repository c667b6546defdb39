"""Implements the data-plane runner (`raftmesh dp run`), which bootstraps and supervises the Envoy beside a service.

Begin with runner.py, which starts Envoy, and then read services.py, which starts DNS, access logs and metrics.
"""
