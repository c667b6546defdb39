"""Clock faults in real processes."""
