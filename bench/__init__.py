"""Measure the speed and resource use of raftmesh, relative to baselines such as Kuma and etcd.

Begin with harness.py; `python -m bench --list` lists the benchmarks, and `python -m bench NAME...` runs them.
"""
