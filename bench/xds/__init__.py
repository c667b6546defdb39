"""Measure the time and CPU that a change takes to reach the proxies, including derivation and certificate signing."""
