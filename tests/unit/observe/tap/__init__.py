"""Tap sessions, which show single requests."""
