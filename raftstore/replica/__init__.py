"""Assembles consensus, the log, the state machine and the network into one replica, and runs it on asyncio.

It also carries out operators' commands, including the recovery of a stopped replica's data directory.
"""
