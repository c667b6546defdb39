"""Traffic statistics, diagnosis, guards and taps in a running control plane."""
