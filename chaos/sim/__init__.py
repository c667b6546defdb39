"""Deterministic simulation of whole clusters, with a virtual clock and faults of network, disks and processes.

Replicas run the production code. Only time, network and disks are simulated. All random values derive
from one seed, so each run can be repeated exactly.

    python -m chaos.sim --seeds 200                   run many random schedules on all cores
    python -m chaos.sim --minutes 30                  run random schedules for 30 minutes
    python -m chaos.sim --seed 7 --trace              run one schedule and print each event; shrink it if it fails
    python -m chaos.sim --script FILE                 run a shrunk schedule or a golden scenario
    pytest tests/faults/test_simulations.py             verify that broken builds are detected
"""
