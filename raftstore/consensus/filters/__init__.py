"""Checks every message between pysyncobj and the network, to enforce Raft's rules for elections and replication.

It also implements linearizable reads (ReadIndex).
"""
