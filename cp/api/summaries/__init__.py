"""Serve the endpoints that summarize many resources or events for people, such as the timeline and policy statuses."""
