"""Computes the status of a policy, route or gateway: the proxies that it affects, or why it has no effect (ADR 99)."""
