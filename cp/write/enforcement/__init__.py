"""Refuse writes that would weaken security policies, or let one tenant exceed its rights or its memory budget."""
