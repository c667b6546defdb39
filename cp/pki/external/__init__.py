"""Have certificates signed by a CA that keeps its own key: Vault, AWS Private CA, cert-manager or a command (ADR 42).

Mesh ──names──> an entry of the setting `externalAuthorities` ──> vault | acmpca | certmanager | command  (interface.py)
a proxy's order ──> clients: throttled, counted ──> CSR out, chain back ──> chains: verified before it is used
"""
