"""Implements the Raft state machine, which applies committed transactions to the stored records.

It also defines the snapshot format, and the feed through which readers follow the changes.
"""
