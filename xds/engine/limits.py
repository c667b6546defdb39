"""Limits of the engine, with their reasons."""

# Nodes that are no longer read are dropped at the end of an update. If changes come so fast that updates
# never end, they are dropped once there are this many: with their results and what only they read, some
# megabytes, and some milliseconds to drop them.
ORPHANS_MAX = 1_024

# How many derivations `advance` runs between two checks of the queue. Only the overhead of these checks
# depends on it; callers that must yield to the event loop use `step` with their own budget.
ADVANCE_SLICE = 1_024
