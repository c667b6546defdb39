"""Inject faults into simulated clusters, real processes and containers, and check that the guarantees still hold.

Begin with harness/mesh.py for tests with real processes, and with simulate.py for the simulations.
"""
