"""Replicas that run as a StatefulSet: they form, scale and repair their cluster, and make their certificates."""
