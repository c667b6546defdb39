"""Limits of the generators, with their reasons."""

# The number of derivations in a slice, after which other event-loop tasks run. It takes a few milliseconds.
SLICE = 64

# Seconds between two rounds: many proxies may connect at once, and should cause one write of their service.
ROUND_S = 0.2

# While commits arrive faster than one in this time, the pause between rounds grows, up to ROUND_S_MAX. Otherwise a
# service would be derived and written again for each of its instances. Endpoints do not wait for the generators.
PAUSE_S_PER_COMMIT, ROUND_S_MAX = 0.02, 1.0

# Seconds by which a service's status update is delayed if only its connected count rose, and may rise further.
CONNECTING_S = 5.0

# The most slices in a round. Fully derived meshes are then written, even if others have work left.
ROUND_SLICES = 32

# Resources of one mesh that are compared and written in one round: up to a tenth of a second.
ROUND_KEYS = 1_000

# MeshServices that the status of a MeshMultiZoneService lists; its condition counts all. Without a limit, the status
# with its address could not be written any more.
LISTED_MEMBERS_MAX = 1_000

# Recent profiles of instances that are interned. The instances of a service are derived together, so few suffice.
SHARED_PROFILES_MAX = 64
