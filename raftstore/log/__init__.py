"""Stores a replica's Raft entries and votes in a write-ahead log on disk, and recovers them after a restart.

See wal.py for its interface, format.py for the on-disk format, and recovery.py for the handling of damaged files.
"""

from raftstore.log.disk import Disk, RealDisk
from raftstore.log.inspect import Line, Report, dump, verify
from raftstore.log.wal import Batch, Wal

__all__ = ["Batch", "Disk", "Line", "RealDisk", "Report", "Wal", "dump", "verify"]
