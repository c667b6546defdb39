"""Implements the runner for proxyless gRPC workloads, which have no Envoy (ADR 132).

It writes the bootstrap and certificate files that the gRPC library reads, and relays xDS between that library and the
control plane.
"""
