"""Pairwise combinations of policies, protocols and mesh settings, judged by real requests."""
