"""Measure the CPU time that a policy adds to each request."""
