"""Limits of the derived configuration, with their reasons."""

# Proxies per worker. They share most resources, so what grows with their number is the plans and the
# sets of subscribers (about 100 KB per proxy in a mesh of a thousand services).
PROXIES_MAX = 10_000

# The encoded resources that one plan or group may add. Every listener and route has its own copy of the policies that
# apply to it, so a Dataplane and a policy that are valid apart can need gigabytes together. A proxy that reaches 20,000
# services has a quarter of this.
PLAN_BYTES_MAX = 128 * 2**20


# Derivations per slice, after which the event loop runs other tasks: at 0.1 to 0.5 ms each some milliseconds.
# With half as many, a slice serves two proxies, and switching between tasks takes a tenth of the time.
SLICE = 32

# In every n-th slice, proxies that just connected or changed have no priority: there may always be more of them, and a
# change of the mesh must reach the other proxies, too. With 2, each group gets half of the time if both have work.
OTHERS_EVERY = 2

# The cost of applying a changed plan or group after everything in it is derived, in derivations: a few
# hundred names are compared.
APPLY_COST = 4

# Seconds for which the derived configuration of a disconnected proxy is kept: Envoy's longest pause between
# reconnects (30 s, after a few shorter ones).
LINGER_S = 30.0

# Resources that an explanation names: each endpoint of a large service is a cause of its assignment, and
# finding each one takes a few derivations.
CAUSES_MAX = 100

# In a resource of more than 2 KB fewer are listed: at least 3, and at most this divided by its size.
EXPLAINED_BYTES_MAX = 200_000
CAUSES_MIN = 3

# Resources that are checked as a cause, besides policies. Groups without effect are excluded in one
# step, so this bounds memory more than time.
CANDIDATES_MAX = 20_000

# Policies without effect that an explanation lists with their reasons; people read it.
PASSED_OVER_MAX = 500

# Commits that are reverted, one after the other, to find the one that set a value.
COMMITS_TRIED_MAX = 500

# After a slice of this many derivations (some 50 ms) a mesh pauses, for about a fifth of the time that it took.
PAUSE_AFTER = 200
PAUSE_S_PER_RUN = 0.00005

# Distinct sets of permissions whose RBAC messages are cached. One with 2,000 elements takes about a megabyte.
PERMISSIONS_KEPT = 64


# Conditions in one expression of an access log's filter. Envoy limits the length of an expression.
CONDITIONS_PER_EXPRESSION = 32

# Elements of policies for which an explanation derives the configuration again to tell whether they are overridden:
# the most important ones of each kind.
OVERRIDES_CHECKED_MAX = 20

# How long a proxy holds a connection while it asks for the destination: longer than it takes to find another replica.
HOLD_S = 15

# Requests for virtual addresses in the life of one Envoy, which keeps each of them for ever. One that asks more often
# is scanning, or keeps calling what does not exist: it gets a list of the addresses for which it may ask.
RANGE_ASKED_MAX = 512

# All on-demand requests in the life of one Envoy. It presents them on each new stream, whose names are limited.
# Beyond this, it gets all destinations and holds no connection any more.
ON_DEMAND_REQUESTS_MAX = 20_000

# Requests for host names; beyond it, the proxy gets all names.
NAMES_ASKED_MAX = 512

# Requests for addresses that are in effect for one proxy. Each further one derives its plan again, at a cost that
# grows with their number, so beyond this it gets all destinations, which it shares with other proxies.
ADDRESSES_ASKED_MAX = 1_500

# Connections wait for the on-demand requests of this minute and of the last one, at each of the two holding chains.
REQUESTS_PER_ADDRESS_MAX = 3

# A timer keeps a proxy in memory after it has gone, so none is set for longer.
WAKE_S_MAX = 300.0

# A proxy earns a plan for new requests in this time, and some more for each request in effect: far more than
# that takes. It may be ahead by the burst, which is enough for 200 first calls one after the other.
REPLANNING_S, REPLANNING_S_PER_REQUEST, REPLANNING_BURST_S = 0.05, 0.001, 30.0
