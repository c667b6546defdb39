"""The generator for proxyless gRPC: from the same model as a sidecar's, what gRPC's own xDS client follows (ADR 131).

gRPC acknowledges much that it ignores. So each resource is written from an allow-list of fields, and none is a
sidecar's resource with some fields removed.
"""
