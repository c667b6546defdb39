"""Takes snapshots of a running replica, compacts its log, and transfers snapshots to followers that are behind.

On request, it also purges overwritten and deleted values from the disk.
"""
