"""Policies for traffic: routes, load balancing, timeouts, retries, limits and fault injection."""
