"""The Python client: discovery, failover, watches and its contract with the API."""
