"""The control plane's settings and controller runtime."""
