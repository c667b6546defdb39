"""Make before break: the order of responses, so that nothing refers to a resource that the client lacks.

Additions go from the referred to the referring: clusters and their endpoints, then the listeners
and routes that name them. Envoy acknowledges a cluster when it is warm, that is, usable; a route
sent before that answers 503. Only *new* clusters are waited for: a changed cluster keeps serving in
its old version until the new one is warm. And only the resources wait that refer to such a cluster: one that does
not become warm, e.g. because its name server is silent, delays no other change.

Clusters and listeners whose certificate is still being issued are not sent at all. Envoy 1.40 waits 15 s for a
secret, then it replaces the working version by one without a certificate. They are sent if the client has an earlier
certificate of that name, e.g. from another replica: a CA's outage must not keep policies from it.

The cluster that answers an on-demand request (xds/demand_requests.py) comes last, because it releases connections to a
listener.

Removals go the other way: a listener, then its routes, then their clusters. A cluster's endpoints
come last: when the cluster is gone the client unsubscribes by itself. What an old version refers to stays as long as
the client keeps that version: because it rejected the new one, or because the new one waits for a certificate.
In a pod, clusters also outlast the drain of their listener (xds/protocol/lingering.py).

A client that reconnects presents its types one after the other. What it should no longer have is
removed after the types that may refer to it have been updated.

All other waits are bounded (limits.ORDER_WAIT_S): a cluster that never becomes warm must not block a change for ever.
"""

import math
from collections.abc import Iterable, Mapping

from xds.demand_requests import PREFIX
from xds.limits import ORDER_WAIT_S, RESUME_WAIT_S
from xds.protocol.clusters import endpoints_of, is_warm_with_endpoints
from xds.protocol.subscription import Subscription
from xds.types import CLUSTER, ENDPOINT, FILTER, LISTENER, ROUTE, SECRET, SEND_ORDER, Encoded, Snapshot

# Resources of these types refer to clusters.
ROUTING = frozenset((LISTENER, FILTER, ROUTE))

# Resources of these types refer to secrets.
SECURED = frozenset((CLUSTER, LISTENER))

# Removing resources of this type waits while responses of these types are in flight or due.
REMOVED_AFTER: Mapping[str, tuple[str, ...]] = {
    ROUTE: (LISTENER,),
    CLUSTER: (LISTENER, FILTER, ROUTE),
    ENDPOINT: (CLUSTER,),
}

# A rejected resource is tried again when one of these types is accepted.
REJECTED_BECAUSE_OF: Mapping[str, tuple[str, ...]] = {
    CLUSTER: (CLUSTER, SECRET),
    LISTENER: (LISTENER, CLUSTER, SECRET, FILTER),
    FILTER: (CLUSTER,),
    ROUTE: (CLUSTER,),
}

_RANK = {type_url: rank for rank, type_url in enumerate(SEND_ORDER)}
_NOTHING: Mapping[str, Encoded] = {}


def in_send_order(subscriptions: Mapping[str, Subscription]) -> list[Subscription]:
    """Return the subscriptions in the order of SEND_ORDER; other types after those."""
    return sorted(subscriptions.values(), key=lambda s: (_RANK.get(s.type_url, len(_RANK)), s.type_url))


def unusable_clusters(subscriptions: Mapping[str, Subscription], snapshot: Snapshot) -> set[str]:
    """Return the clusters that the client does not have, or that are not warm.

    If the ACK of a cluster is missing, the one of its endpoints is enough: one that is not warm delays all ACKs.
    """
    names: set[str] = set()
    clusters, endpoints = subscriptions.get(CLUSTER), subscriptions.get(ENDPOINT)
    awaited: set[str] = set()
    if endpoints is not None and endpoints.started:
        awaited = endpoints.adding(snapshot.get(ENDPOINT, _NOTHING))
    if clusters is not None and clusters.started:
        known = snapshot.get(CLUSTER, _NOTHING)
        for name in clusters.adding(known):
            if name.startswith(PREFIX):  # an answer waits for listeners, and nothing refers to it
                continue
            if name in clusters.dirty or endpoints is None:
                names.add(name)
                continue
            cluster = known[name]
            if not (endpoints.has_accepted(endpoints_of(cluster)) and is_warm_with_endpoints(cluster)):
                names.add(name)
    return names | awaited


def is_serving(
    listener: str,
    parts: Iterable[tuple[str, str]],
    subscriptions: Mapping[str, Subscription],
    snapshot: Snapshot,
) -> bool:
    """Return whether the client has accepted a listener, its routes of the same name, and the parts split from it."""
    named = ((type_url, listener) for type_url in ROUTING if listener in snapshot.get(type_url, _NOTHING))
    return all(
        type_url in subscriptions and subscriptions[type_url].has_accepted(name)
        for type_url, name in (*named, *parts)
    )


def removal_wait(type_url: str, subscriptions: Mapping[str, Subscription], snapshot: Snapshot) -> float:
    """Return the maximum seconds for which removals of this type wait for resources that may refer to them."""
    wait = 0.0
    for other in REMOVED_AFTER.get(type_url, ()):
        if other == FILTER and FILTER not in snapshot:  # this client gets its listeners whole
            continue
        referring = subscriptions.get(other)
        if referring is not None and referring.started:
            if referring.is_outdated(snapshot.get(other, _NOTHING)):
                return math.inf
            if not referring.quiet():
                wait = ORDER_WAIT_S
        elif subscriptions[type_url].resumed:
            wait = max(wait, RESUME_WAIT_S)  # the client is still presenting what it has
    return wait
