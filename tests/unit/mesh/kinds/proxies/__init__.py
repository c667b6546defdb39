"""The validation of Dataplanes, gateways and zone proxies."""
