"""Measure whole control planes under many proxies, and compare raftmesh with a former build and with Kuma."""
