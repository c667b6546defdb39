"""The endpoints for the topology, silences and expirations."""
