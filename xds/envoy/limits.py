"""Limits of the derived configuration, with their reasons."""

# Proxies per worker. They share most resources, so what grows with their number is the plans and the
# sets of subscribers (about 100 KB per proxy in a mesh of a thousand services).
PROXIES_MAX = 10_000

# The maximum size of the encoded resources that one plan or group may add. Every listener and route has its own copy of
# the policies that apply to it, so a Dataplane and a policy that are each valid can need gigabytes together. A proxy
# that reaches 20,000 services uses a quarter of this.
PLAN_BYTES_MAX = 128 * 2**20


# Derivations per time slice, after which the event loop runs other tasks. At 0.1 to 0.5 ms each, a slice takes a few
# milliseconds. With half as many, a slice serves two proxies, and task switching takes a tenth of the time.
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

# The maximum number of causes in an explanation. Each endpoint of a large service is a cause of its load assignment,
# and finding each one takes a few derivations.
CAUSES_MAX = 100

# For a resource above 2 KB, the limit of causes is EXPLAINED_BYTES_MAX divided by its size, but at least CAUSES_MIN.
EXPLAINED_BYTES_MAX = 200_000
CAUSES_MIN = 3

# Resources that are checked as a cause, besides policies. Groups without effect are excluded in one
# step, so this bounds memory more than time.
CANDIDATES_MAX = 20_000

# The maximum number of policies without effect that an explanation lists, to keep it readable.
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

# How long a proxy holds a connection while it requests the destination. It outlasts a failover to another replica.
HOLD_S = 15

# On-demand requests for virtual IPs during one Envoy's lifetime; Envoy never frees them. A proxy that exceeds this is
# scanning or calling nonexistent addresses, so it is sent the list of addresses that it may request.
RANGE_ASKED_MAX = 512

# All on-demand requests during one Envoy's lifetime. Envoy repeats them on each new stream, and a stream's resource
# names are limited. Beyond this, the proxy gets all destinations and stops holding connections.
ON_DEMAND_REQUESTS_MAX = 20_000

# On-demand requests for host names per proxy. Beyond this, the proxy gets all DNS names.
NAMES_ASKED_MAX = 512

# Requests for addresses that are in effect for one proxy. Each further one derives its plan again, at a cost that
# grows with their number, so beyond this it gets all destinations, which it shares with other proxies.
ADDRESSES_ASKED_MAX = 1_500

# Connections wait for the on-demand requests of this minute and of the last one, at each of the two holding chains.
REQUESTS_PER_ADDRESS_MAX = 3

# The longest timer for a proxy. A pending timer keeps the proxy in memory after it has disconnected.
WAKE_S_MAX = 300.0

# The rate limit for recomputing a proxy's plan after on-demand requests. Each recomputation is charged a base time plus
# a time per active request, far more than it really takes. The burst allows 200 consecutive first calls.
REPLANNING_S, REPLANNING_S_PER_REQUEST, REPLANNING_BURST_S = 0.05, 0.001, 30.0
