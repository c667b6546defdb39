"""Decide which of two machines keeps a proxy's name when both connect under it. This module does no I/O.

A *duplicate* is a stream from a machine other than the registered one. It may come from a clone, from a token thief, or
from the proxy itself after a move. The two streams may be at different replicas, so their workers communicate through
the proxy's insight:

1. The duplicate's worker records it in the insight's newest subscription, and waits.
2. The worker that serves that subscription pings its client, and marks the duplicate as refused if the client answers.
3. Without an answer, the duplicate is registered. If the Envoy process (*run*) that it has *displaced* returns, that
   one gets the name back.

Refusing while the log has an open stream would make a move after a loss of power wait for the keep-alive. A duplicate
that was served without registration would get certificates. Tokens that were bound to addresses could not move.

After a refusal, further attempts are refused without a ping, so that a clone cannot win the race at a failover. So a
planned move waits for two to three minutes if the new machine started first, unless the Dataplane is deleted. Pods
are exempt, because Kubernetes decides which pod has a name.
"""

import re
from collections.abc import Mapping
from datetime import datetime
from enum import Enum, auto

from cp.proxies.lifecycle.node_identity import NodeIdentity
from cp.proxies.lifecycle.presence import is_open, newest
from mesh.kinds.observability.insights import DUPLICATE_VALID_S, DisplacedRun
from mesh.kinds.proxies.addresses import is_loopback
from mesh.kinds.proxies.pods import is_pod
from mesh.proxies.insights import belongs_to_proxy, insight_key
from mesh.proxies.readiness import has_deregistered
from mesh.resource import Resource
from mesh.view import View
from xds.config_source import StreamRefused

# The time in which the registered proxy must answer the ping. It is shorter than the admission timeout.
ANSWER_S = 3.0
# A refused duplicate retries every few seconds. Only one attempt in this time is written to the log.
REFRESH_S = 60.0
ADDRESS_CHARS_MAX = 253


class Step(Enum):
    """The next action for a stream that is a duplicate.

    Attributes:
        ADMIT: Register it in place of the other machine.
        ASK: Record it in the insight, so that the registered proxy is pinged.
        WAIT: Wait for the registered proxy to answer.
        REFRESH: Renew the insight's record that it is being refused.
        REFUSE: End its stream.
    """

    ADMIT = auto()
    ASK = auto()
    WAIT = auto()
    REFRESH = auto()
    REFUSE = auto()


def duplicate_address(proxy: NodeIdentity, view: View) -> str:
    """Return the address of a stream's machine if it is not the registered machine; otherwise ""."""
    stored = view.get(*proxy.key)
    insight = view.get(*insight_key(proxy.key))
    last = newest(insight)
    # Kubernetes decides which pod has a name, and the token of a former pod is refused.
    if stored is None or last is None or stored.spec.networking is None or is_pod(stored):
        return ""
    sent = _sent_address(proxy)
    if sent and sent != registered_address(stored) and belongs_to_proxy(stored, insight):
        return sent
    if proxy.run_id and proxy.run_id == last.run_id:
        return ""
    # If the resource has a fixed address, only the connection shows the machine. NAT or a load balancer hides it.
    is_direct = last.source_address == stored.spec.networking.address
    source = proxy.source_address
    if is_direct and source and source != last.source_address and not is_loopback(source):
        return source
    return ""


def next_step(proxy: NodeIdentity, insight: Resource, wall_time: str) -> Step:
    """Return the next action for a duplicate, given the insight of the registered proxy.

    Args:
        wall_time: The current time, as RFC 3339.
    """
    last = insight.spec.subscriptions[-1]
    if was_displaced(proxy, insight):
        return Step.ADMIT
    if last.silent or has_deregistered(insight):
        # The record is not refreshed any more, so the reservation ends by itself.
        return Step.REFUSE if reserved_s(insight, wall_time) else Step.ADMIT
    now_s = datetime.fromisoformat(wall_time).timestamp()
    known = last.duplicate
    if known is None or known.age_s(now_s) > DUPLICATE_VALID_S:
        return Step.ASK if is_open(last) else Step.ADMIT
    if not known.refused:
        return Step.WAIT if is_open(last) else Step.ADMIT
    # This also holds between two streams of the registered proxy, or a clone could win the race at each failover.
    return Step.REFRESH if known.age_s(now_s) > REFRESH_S else Step.REFUSE


def reserved_s(insight: Resource, wall_time: str) -> float:
    """Return for how many more seconds a proxy's name is reserved for its machine after a duplicate was refused.

    The reservation keeps the duplicate from taking the name while the registered proxy is only restarting.
    """
    last = newest(insight)
    if last is None or last.duplicate is None or not last.duplicate.refused:
        return 0.0
    now_s = datetime.fromisoformat(wall_time).timestamp()
    return max(DUPLICATE_VALID_S - last.duplicate.age_s(now_s), 0.0)


def displaced_by(proxy: NodeIdentity, view: View) -> DisplacedRun | None:
    """Return the Envoy process to record as displaced with this stream, if any. It may reclaim the name later."""
    stored = view.get(*proxy.key)
    insight = view.get(*insight_key(proxy.key))
    last = newest(insight)
    # When a displaced Envoy reclaims the name, the other one gets no such claim, or they would take turns for ever.
    if stored is None or last is None or was_displaced(proxy, insight):
        return None
    if has_deregistered(insight) or not duplicate_address(proxy, view):
        return last.displaced
    return DisplacedRun(registered_address(stored), last.run_id)


def was_displaced(proxy: NodeIdentity, insight: Resource | None) -> bool:
    """Return whether a stream comes from the Envoy process that lost the name while it was unreachable."""
    last = newest(insight)
    if last is None or last.displaced is None:
        return False
    # kuma-dp sends no run ID, but an Envoy that already has a configuration cannot be a new process.
    is_same_run = proxy.run_id == last.displaced.run_id and bool(proxy.run_id or proxy.may_listen)
    return is_same_run and last.displaced.address == (_sent_address(proxy) or proxy.source_address)


def duplicate_refusal(proxy: NodeIdentity, address: str) -> StreamRefused:
    """Return the error with which the stream of a duplicate at this address is refused."""
    return StreamRefused(
        "FAILED_PRECONDITION",
        f"{proxy.kind} {proxy.name!r}: is in use by another machine than this one at {address}; give this machine its "
        "own name and token, or stop the other proxy and delete its resource",
    )


def registered_address(stored: Resource) -> str:
    """Return the address of a stored proxy, with its advertised address if it has one."""
    networking = stored.spec.networking
    return _joined(networking.address, getattr(networking, "advertised_address", ""))


def _sent_address(proxy: NodeIdentity) -> str:
    """Return the address in the resource that a proxy sent, formatted like `registered_address`; "" if it has none.

    The resource has not been validated yet.
    """
    networking = (proxy.document or {}).get("networking")
    if not isinstance(networking, Mapping):
        return ""
    advertised = networking.get("advertisedAddress") or networking.get("advertised_address")
    return _joined(networking.get("address"), None if proxy.kind == "ZoneEgress" else advertised)


def _joined(*addresses: object) -> str:
    """Join an address and a different advertised address into printable ASCII of limited length."""
    texts = dict.fromkeys(str(address)[:ADDRESS_CHARS_MAX] for address in addresses if address)
    return re.sub("[^ -~]", "?", ", advertised as ".join(texts))
