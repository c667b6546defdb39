"""The resource kinds. base.py explains how to declare one, and mesh/registry.py discovers them."""
