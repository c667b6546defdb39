"""Measure the cost of counting traffic, in Envoy and in the control plane, and of diagnosing problems from it."""
