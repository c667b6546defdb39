"""Serve the endpoints that summarize many resources or events for people, such as problems, topology and timeline."""
