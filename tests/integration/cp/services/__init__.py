"""The resolution of proxies that are declared by host name."""
