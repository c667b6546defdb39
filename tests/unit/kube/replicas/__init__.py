"""Replicas in a StatefulSet: formation, certificates, placement and readiness."""
