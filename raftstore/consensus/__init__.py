"""Runs the Raft algorithm for one node, without I/O: leader election, log replication and changes of the voters.

It wraps pysyncobj's implementation in a message filter that enforces Raft's safety rules.
"""
