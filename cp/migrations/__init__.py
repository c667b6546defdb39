"""Opens the data of former releases. No other package knows what they stored differently.

The files of the log have the same format in all cluster versions, so the store reads them as they are. What differs is
the meaning of some records. A cluster whose version is below that of the previous release is migrated when it starts:

    preflight.py    checks that the data directory will open, before anything is written to it
    steps.py        computes the writes that give former records their meaning in this build
    startup.py      commits these writes and the new cluster version, before a worker serves proxies or zones

The writes go through the log. So all replicas get the same result whichever of them has the longest log, a crash loses
nothing, and a restored or recovered cluster needs no migration of its own.
"""
