"""The control plane's support for monitoring."""
