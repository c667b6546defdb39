"""Keeps the parts of a diagnosis between requests, and recomputes those whose inputs have changed (ADR 209, 210)."""
