"""Serve the endpoints that read, write and watch resources, and those for history, rollbacks and rollouts."""
