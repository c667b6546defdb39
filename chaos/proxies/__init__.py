"""Simulate proxies and their replicas under faults, in virtual time (docs/development/faults.md).

    python -m chaos.simulate proxies --seeds 20        random schedules, and how often each situation occurred
    python -m chaos.simulate proxies --seed 7          one of them, with its trace

The workers are the real ones, from the bytes on their port for proxies to the Store interface. Simulated are processes
and clocks (processes.py), consensus (cluster.py), connections (network.py), and Envoy with its runner (proxy.py).
Each seed has a workload, a credential and features (cases.py), which deployment/ builds.

Consensus is a model, because chaos/sim covers Raft, and workers there would slow down its search for faults of the
log.
"""
