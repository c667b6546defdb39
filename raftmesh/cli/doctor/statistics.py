"""Why requests fail, read from the statistics of an Envoy. Pure.

https://www.envoyproxy.io/docs/envoy/latest/configuration/upstream/cluster_manager/cluster_stats
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from mesh.naming import NO_DESTINATION_INBOUND
from raftmesh.cli.doctor.findings import Finding

Statistics = Mapping[str, int]


class Symptom(NamedTuple):
    """A counter of failures. pattern: of its name; the group is the cluster or listener, `{}` in the message."""

    name: str
    pattern: str
    message: str
    remedy: str


_APPLICATION = r"cluster\.((?:localhost|self_inbound)_[^.]+)\."
# Envoy's connections to a replica fail with each failover, and those to a runner with a cache when that restarts.
_REPLICAS = "ads_cluster|system_ads|system_reports|system_runner"
# Envoy counts responses again by origin and zone.
_AGAIN = r".*\.(?:internal|external|canary|retry|zone\.[^.]*\.[^.]*)\.upstream_rq_\w+$"
_CLUSTER = rf"cluster\.(?!{_REPLICAS}|{_AGAIN})(.+)\."
# Listeners that only the runner, probes and scrapers call. A runner also asks for documents that a proxy does not have.
_OWN_LISTENERS = "_?kuma_|system_|probe_"
# These clusters take their endpoints from each connection, are a check that should fail, or close connections.
_WITHOUT_ENDPOINTS = f"passthrough|direct_access|envoy_draining|{NO_DESTINATION_INBOUND}|{_REPLICAS}"
_OTHER_SIDE = "run `raftmesh doctor dataplane` for a proxy of that service"
_SERVICES = "see `raftmesh inspect dataplanes`"

# The first that matches a counter applies.
SYMPTOMS = (
    Symptom(
        "application",
        _APPLICATION + "upstream_cx_connect_fail",
        "connections to the application at {} failed",
        "start it and let it listen there, or set serviceAddress and servicePort of the inbound",
    ),
    Symptom(
        "application",
        _APPLICATION + "upstream_rq_(?:403|5xx)",
        "requests to the application at {} failed",
        "see its log",
    ),
    Symptom(
        "permission",
        r"(?:http\.)?(.*?)\.?rbac\.denied",
        "calls of {} were denied",
        "allow the caller in a MeshTrafficPermission: docs/howto/allow-only.md",
    ),
    Symptom(
        "permission",
        _CLUSTER + "upstream_rq_403",
        "requests to {} got status 403",
        f"a MeshTrafficPermission may be missing: {_OTHER_SIDE}",
    ),
    Symptom(
        "inbound",
        rf"cluster\.({NO_DESTINATION_INBOUND})\.upstream_cx_none_healthy",
        "connections to ports without an inbound were closed",
        "if they are wanted, add an inbound to the Dataplane",
    ),
    Symptom("endpoints", _CLUSTER + "upstream_cx_none_healthy", "calls of {} found no endpoint", _SERVICES),
    Symptom(
        "network",
        _CLUSTER + "upstream_cx_connect_fail",
        "connections to {} failed",
        "unless certificates are refused, check that its proxies run and that firewalls let this host reach them",
    ),
    Symptom(
        "timeout",
        _CLUSTER + "upstream_rq_(?:per_try_)?timeout",
        "requests to {} timed out",
        "raise the limit in the MeshTimeout or MeshRetry that `raftmesh explain dataplane` names",
    ),
    Symptom(
        "circuit breaker",
        _CLUSTER + "upstream_(?:cx|rq_pending|rq_active)_overflow",
        "calls of {} exceeded a limit",
        "add instances, or raise connectionLimits of the MeshCircuitBreaker",
    ),
    # Not upstream_cx_protocol_error, which also grows when a changed cluster closes its idle connections of HTTP/2.
    Symptom(
        "protocol",
        _CLUSTER + "upstream_rq_502",
        "requests to {} got status 502",
        "check that the application speaks the protocol that its inbound names",
    ),
    Symptom("destination", _CLUSTER + "upstream_rq_5xx", "requests to {} got status 5xx", _OTHER_SIDE),
    Symptom(
        "route",
        rf"http\.(?!{_OWN_LISTENERS})(.+)\.no_route",
        "requests at {} matched no route",
        "add a rule to the MeshHTTPRoute",
    ),
    Symptom(
        "rate limit",
        r"(.*local_rate_limit.*)\.rate_limited",
        "calls were rejected by a rate limit",
        "raise it in the MeshRateLimit",
    ),
    Symptom(
        "fault injection",
        r"http\.(.+)\.fault\.aborts_injected",
        "requests at {} were aborted on purpose",
        "delete the MeshFaultInjection",
    ),
    Symptom(
        "configuration",
        r"(?:cluster|listener)_manager\.(cds|lds)\.update_rejected",
        "updates of {} were rejected",
        "the log of its control plane has Envoy's reason",
    ),
    Symptom(
        "mTLS",
        _CLUSTER + r"ssl\.fail_verify_(?:error|san)",
        "certificates of {} were refused",
        "see `raftmesh mesh status`; between zones with a MeshIdentity, run `raftmesh mesh trust-zones` on Global",
    ),
    Symptom(
        "mTLS",
        rf"(?:listener|cluster)\.(?!{_REPLICAS})(.+)\.ssl\.(?:connection_error|fail_verify_no_cert)",
        "TLS connections at {} failed",
        "call through a proxy of the same mesh, and check the clocks of both hosts",
    ),
)


def parse(text: str) -> Statistics:
    """The counters and gauges in a response of Envoy's `/stats`."""
    return {name: int(value) for name, value in re.findall(r"^(\S{1,500}): (\d{1,20})$", text, re.MULTILINE)}


def applications(clusters: str) -> Mapping[str, str]:
    """Where Envoy looks for each application, by the name in its statistics; from a response of `/clusters`."""
    pattern = r"^((?:localhost:|self_inbound_)[^:\s]{1,300})::(\S{1,300})::cx_total::"
    return {name.replace(":", "_"): address for name, address in re.findall(pattern, clusters, re.MULTILINE)}


def state(where: str, now: Statistics) -> Iterator[Finding]:
    """What the gauges say about the present."""
    if now.get("control_plane.connected_state") == 0:
        remedy = "it keeps its last configuration; see the log of its runner"
        yield Finding(where, "connection", "error", f"Envoy has no stream to a control plane: {remedy}")
    if waiting := now.get("listener_manager.total_listeners_warming"):
        remedy = "if this lasts, search the log of the replicas for this proxy and its mesh"
        message = f"{waiting} listeners wait for routes or certificates"
        yield Finding(where, "configuration", "error", f"{message}; {remedy}")
    for name, healthy in now.items():
        found = None if healthy else re.fullmatch(r"cluster\.(.+)\.membership_healthy", name)
        if found and not re.search(_WITHOUT_ENDPOINTS, found[1]):
            yield Finding(where, "endpoints", "warning", f"{found[1]} has no healthy endpoint; {_SERVICES}")


def failures(
    where: str, now: Statistics, before: Statistics | None, addresses: Mapping[str, str]
) -> Iterator[Finding]:
    """The failures since `before`, as errors. Without it, those since Envoy started, as warnings: they may be old.

    addresses: see `applications`.
    """
    for name, value in now.items():
        earlier = (before or {}).get(name, 0)
        # A counter that has fallen began again at 0.
        if not (count := value - earlier if value >= earlier else value):
            continue
        for symptom in SYMPTOMS:
            if found := re.fullmatch(symptom.pattern, name):
                since = " since Envoy started" if before is None else ""
                what = symptom.message.format(addresses.get(found[1], found[1]))
                message = f"{count} {what}{since}; {symptom.remedy}"
                yield Finding(where, symptom.name, "warning" if before is None else "error", message)
                break
