"""Test our implementation of Kuma's KDS protocol over a simulated connection with random faults.

Deliberately broken variants verify that the simulation detects violations.
"""
