"""A hostile zone and a hostile Global, each in both protocols, against real replicas (docs/threat-model.md)."""
