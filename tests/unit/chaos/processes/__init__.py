"""The injection of network faults."""
