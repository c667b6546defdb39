"""The simulation of proxies and their control planes."""
