"""Cluster formation, and the admission and promotion of replicas."""
