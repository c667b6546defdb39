"""The flags of the proxy and transparent-proxy commands."""
