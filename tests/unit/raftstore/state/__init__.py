"""The state machine, its snapshots and its change feed."""
