"""The zone's side of Kuma's KDS protocol."""
