"""The limits of the watchdog and of the sandbox, with their reasons."""

# Up to RESTART_AFTER_S, times are seconds of CPU time.

# The watchdog looks this often. An idle process uses little CPU time, and so is seldom woken.
TICK_S = 0.25

# A derivation or request that has run for this long without a pause is interrupted: twice what its counted budget
# allows, and well below the timeouts of the pings of proxies.
STALL_S = 4.0

# The same limit in a sandboxed run. It is lower, so that work which was interrupted once does not pass there by chance.
SANDBOX_STALL_S = 3.0

# A process in which no Python code has run for this long is stuck in native code, and is ended by the kernel. A full
# garbage collection of several gigabytes takes less.
NATIVE_STALL_S = 10.0

# A worker whose event loop has not turned for this long, outside of anything that can be interrupted, is restarted. The
# first view of a very large cluster takes some seconds.
RESTART_AFTER_S = 60.0

# A worker's event loop sends a heartbeat at this interval. The supervisor kills a worker that has neither sent one nor
# used CPU time for FROZEN_S. By then its proxies have disconnected, because their pings time out after 8 s.
HEARTBEAT_S, FROZEN_S = 1.0, 10.0

# A sandboxed run that has not ended after this much wall time proves nothing.
SANDBOX_WALL_S = 600

# A failure must last this long before its cause is sought: many end with the next change.
FAILURE_SETTLE_S = 1.0

# If a mesh is halted twice within this time and no resource is found to be the cause, its exceeded work budgets count
# as ordinary failures for the same time.
TOLERANT_S = 60.0

# Different errors of one mesh whose causes are sought, and generated resources whose failures are recorded.
ERRORS_PER_MESH_MAX = 5
GENERATED_FAILURES_MAX = 100

# Earlier versions that are tried in place of a resource.
EARLIER_VERSIONS_MAX = 3

# A proxy with more inbounds is suspected even if the policy with which it fails is newer: the work of selecting
# policies is the product of both numbers, so any small policy may be the one too many.
UNSUSPECTED_INBOUNDS_MAX = 100
