"""Limits of the engine, with their reasons."""

# Nodes that are no longer read are dropped at the end of an update. If changes come so fast that updates
# never end, they are dropped once there are this many: with their results and what only they read, some
# megabytes, and some milliseconds to drop them.
ORPHANS_MAX = 1_024

# How many derivations `advance` runs between two checks of the queue. Only the overhead of these checks
# depends on it; callers that must yield to the event loop use `step` with their own budget.
ADVANCE_SLICE = 1_024

# Units of work (mesh/work) of reading a resource, an index or another result, with what the reader usually does
# with it. Each member of a list adds one.
READ_WORK = 4

# Units of work that count as one more derivation in a slice.
WORK_PER_RUN = 250

# A derivation whose reads have made this many others run is unwound, and starts again in a later slice with their
# results: about a tenth of a second. Starting again costs its own work once more, so this is far more than a slice.
YIELD_AFTER = 400

# The length at which a derivation's error is truncated for users.
ERROR_CHARS_MAX = 400
