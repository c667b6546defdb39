"""Attack real replicas as a hostile zone or Global, in both KDS protocols (docs/security/threat-model.md)."""
