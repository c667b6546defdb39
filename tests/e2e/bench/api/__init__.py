"""The benchmarks of the HTTP API and of the history."""
