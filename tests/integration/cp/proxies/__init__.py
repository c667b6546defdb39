"""The control plane's service to proxies, including recorded kuma-dp requests."""
