"""Clusters and proxies under injected faults: outages, changing hosts, hostile peers and simulations."""
