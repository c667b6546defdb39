"""Check that control-plane faults fail no requests through real Envoys (docs/development/faults.md#outages)."""
