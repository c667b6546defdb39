"""Builds the API responses that show which policies apply to a proxy, and which policy set each value.

It also computes the status of the references from policies to OpenTelemetry backends.
"""
