"""Attack real replicas as hostile proxies, zones, Globals, users and anonymous clients (docs/security/threat-model.md).

Each attacker holds a valid but narrow credential, or none, and varies what it controls. Validators judge by effects,
and share no code with the checks of the control plane. All inputs are harmless markers.
"""
