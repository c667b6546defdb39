"""The registration, health, draining and removal of proxies."""
