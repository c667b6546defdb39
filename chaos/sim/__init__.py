"""Deterministic simulation of whole clusters, with a virtual clock and faults of network, disks and processes.

Replicas run the production code. Only time, network and disks are simulated. All random values derive
from one seed, so each run can be repeated exactly.

`python -m chaos.simulate replicas` runs it.
    pytest tests/faults/test_simulations.py             verify that broken builds are detected
"""
