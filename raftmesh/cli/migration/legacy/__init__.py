"""Translates the kinds that Kuma had before `targetRef`, so that requests fare as they did (ADR 79)."""
