"""The xDS and tap benchmarks."""
