"""The reflector, which lists and watches Kubernetes objects."""
