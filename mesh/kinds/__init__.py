"""The kinds of resources: base.py says how to declare one, and mesh/registry.py finds them all."""
