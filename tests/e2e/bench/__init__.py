"""Small runs of the benchmarks, which check that they still work."""
