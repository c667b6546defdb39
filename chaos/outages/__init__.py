"""Faults of a control plane that is alive, under traffic through real Envoys (docs/faults.md#outages)."""
