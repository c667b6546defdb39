"""Converts resources to and from JSON documents, Kubernetes manifests and their encoding in the Raft log.

It also generates JSON schemas, compares documents, parses label selectors, and tells which resources come from
Kubernetes or change owner when a zone joins Global.
"""
