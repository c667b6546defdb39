"""Makes a replica available to the control plane, either embedded in its process or as a separate store process.

It also contains the Unix socket protocol between that process and its workers, and creates and restores backups.
"""
