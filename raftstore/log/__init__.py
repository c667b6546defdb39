"""The write-ahead log: see wal.py for its use, format.py for its bytes, recovery.py for its rules."""

from raftstore.log.disk import Disk, RealDisk
from raftstore.log.inspect import Line, Report, dump, verify
from raftstore.log.wal import Batch, Wal

__all__ = ["Batch", "Disk", "Line", "RealDisk", "Report", "Wal", "dump", "verify"]
