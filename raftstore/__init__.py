"""The replicated log: it stores keys and bytes, and does not know meshes (docs/design/README.md)."""
