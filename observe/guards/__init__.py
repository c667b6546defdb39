"""Guards: changes that the control plane undoes by itself if they make calls worse, and canaries (ADR 100, 101)."""
