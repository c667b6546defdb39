"""Limits of the generators, with their reasons."""

# Derivations that run before other tasks of the event loop: a few milliseconds.
SLICE = 64

# Seconds between two rounds: many proxies may connect at once, and should cause one write of their service.
ROUND_S = 0.2

# Seconds for which the status of a service waits if only more of its proxies have connected, and others still may.
CONNECTING_S = 5.0

# Slices after which the meshes that are derived get their writes, although others are not.
ROUND_SLICES = 32

# Resources of one mesh that are compared and written in one round: up to a tenth of a second.
ROUND_KEYS = 1_000

# MeshServices that the status of a MeshMultiZoneService lists; its condition counts all. Without a limit, the status
# with its address could not be written any more.
LISTED_MEMBERS_MAX = 1_000
