"""Measure what a mesh with many services costs each of its sidecars."""
