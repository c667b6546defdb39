"""Faults of a control plane that is alive, under traffic through real Envoys (docs/development/faults.md#outages)."""
