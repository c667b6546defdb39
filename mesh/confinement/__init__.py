"""Confinement of zones, namespaces, service owners and mesh owners by the effect of their writes (ADR 155)."""
