"""Measure what sidecars add to each request, and how they handle a bad instance, compared with Kuma's."""
