"""The simulator's hosts, network and invariants."""
