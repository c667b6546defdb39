"""Proxies, zones, a Global, users and unauthenticated clients attack real replicas (docs/security/threat-model.md).

Each holds a valid but narrow credential, or none, and varies what it controls. Validators judge by effects, and share
no code with the checks of the control plane. All inputs are harmless markers.
"""
