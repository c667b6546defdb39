"""Serve the endpoints that inspect proxies: the policies that apply, the configuration sent, and Envoy's own state."""
