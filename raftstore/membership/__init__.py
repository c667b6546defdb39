"""Adds, promotes and removes the replicas of a cluster, and tracks their addresses.

It also readmits a replica that has lost its disk, without violating that replica's earlier votes and acknowledgements.
"""
