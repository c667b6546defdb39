"""Synchronizes resources between zones and the global control plane, over Kuma's KDS or raftmesh's own event stream.

Begin with rules/ for what is copied, then read events/ or kuma/ for the two protocols, and apply/ for how copies are
stored.
"""
