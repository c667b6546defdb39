"""The benchmarks of zone links."""
