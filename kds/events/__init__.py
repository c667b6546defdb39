"""Implements the native protocol between a raftmesh zone and a raftmesh global control plane (ADR 30).

Each side streams the changes in its Raft log to the other, and resynchronizes by comparing checksums if it cannot
resume the stream.
"""
