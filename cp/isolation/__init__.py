"""Keeps a resource that blocks or crashes workers from affecting other meshes and the API (ADR 68)."""
