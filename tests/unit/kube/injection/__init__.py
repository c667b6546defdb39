"""Sidecar injection into pods."""
