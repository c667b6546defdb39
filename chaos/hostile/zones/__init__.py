"""A hostile zone and a hostile Global, in both protocols, against real replicas (docs/security/threat-model.md)."""
