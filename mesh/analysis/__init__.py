"""The state of proxies and services as operators see it, and what is broken."""
