"""The controller that copies Kubernetes objects into the log."""
