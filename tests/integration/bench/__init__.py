"""The benchmarks' harness, plots, targets and wire clients."""
