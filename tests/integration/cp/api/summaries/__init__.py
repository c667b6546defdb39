"""The endpoints for the timeline and for effective policy values."""
