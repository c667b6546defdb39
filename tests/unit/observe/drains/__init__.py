"""Announcing and counting the connections that a change closes."""
