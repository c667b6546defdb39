"""Measure the synchronization between a global control plane and its zones, and compare it with Kuma's."""
