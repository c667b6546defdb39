"""The migration of Kuma's settings and legacy policies."""
