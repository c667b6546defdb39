"""Responses that sum up many resources or events for a person: what the web page shows."""
