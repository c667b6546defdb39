"""Generate the xDS resources of proxyless gRPC workloads, from the same model as those of sidecars (ADR 131).

gRPC acknowledges much that it ignores. So each resource is written from an allow-list of fields, and none is a
sidecar's resource with some fields removed.
"""
