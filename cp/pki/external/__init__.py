"""Certificate authorities that keep their key: Vault, AWS Private CA, cert-manager, a command (docs/adr/0042).

Mesh ──names──> an entry of the setting `externalAuthorities` ──> vault | acmpca | certmanager | command  (interface.py)
a proxy's order ──> clients: throttled, counted ──> CSR out, chain back ──> chains: verified before it is used
"""
