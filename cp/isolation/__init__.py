"""Keep a resource that blocks or crashes workers from affecting other meshes and the API.

A watchdog detects the blocked worker, and sandboxed runs find the offending resource, which is then quarantined.

The watchdog counts CPU time, so it misses code that waits. Blocking outside of derivations ends in a restart, but no
resource is blamed for it. A halted mesh gets no changes, not even a denial, until the sandboxed runs have ended.
"""
