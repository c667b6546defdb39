"""Simulate whole Raft clusters deterministically, with a virtual clock and faults of network, disks and processes.

The replicas run the production code; only time, network and disks are simulated. All random values derive from one
seed, so each run can be repeated exactly.

    python -m chaos.simulate replicas          runs the simulation
    pytest tests/unit/chaos -k broken_build    verifies that broken builds are detected
"""
