"""Generate, record, replay and shrink the schedules of faults and requests that drive a simulated cluster."""
