"""Checks of replicas: those that each makes of itself, and those that compare them."""

import time
from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime
from typing import Any, NamedTuple

from msgspec.structs import replace

from mesh.analysis.upgrade_order import newer_proxies_warning
from raftmesh.cli.doctor.results import CheckResult
from raftmesh.cli.errors import CommandError
from raftmesh.cli.inspection.outdated import proxy_insights
from raftmesh.client.client import Client
from raftmesh_api.cluster import (
    GET_CHECKS,
    GET_CLUSTER,
    GET_MEMBER_CHECKS,
    ClusterMember,
    ClusterStatus,
    ReplicaChecks,
)
from raftstore import build

CLOCK_DIFFERENCE_MAX_S = 2.0
CLUSTER = "cluster"


class Replica(NamedTuple):
    """The state and check results that one replica reported.

    Attributes:
        status: The response to `GET /cluster`.
        settings: The settings that all replicas must share, by path; None if the replica did not report them.
    """

    id: str
    version: str
    status: ClusterStatus
    settings: Mapping[str, Any] | None
    results: Sequence[CheckResult] = ()


def examine(client: Client) -> Replica:
    """Fetch the status and checks of the single replica that a client addresses. Raises CommandError."""
    status = client.request(GET_CLUSTER)
    before_s = time.time()
    try:
        response = client.request(GET_CHECKS)
    except CommandError as error:
        if error.status == 403:
            # The user may still see the problems of a mesh.
            return Replica(status.id, "unknown", status, None, [_log_check(client, status.id)])
        raise
    results = _results_of(response, status, before_s)
    if status.has_quorum:
        results.append(_log_check(client, response.id))
    return Replica(response.id, response.version, status, response.settings, results)


def examine_others(
    answered: Mapping[Client, Replica], *, must_serve: bool
) -> tuple[list[Replica], list[CheckResult]]:
    """Query the remaining members through one that has responded. `compare` reports those that stay unchecked.

    Args:
        must_serve: Whether it is an error if a member has joined the log, but none of its workers responds.

    Returns:
        The members that responded, and the results for all of them.
    """
    client = max(answered, key=lambda client: answered[client].status.applied_index)
    status = answered[client].status
    asked = {replica.status.id for replica in answered.values()}
    others, results = list[Replica](), list[CheckResult]()
    for member in status.members:
        if member.id in asked or not member.connected:
            continue
        before_s = time.time()
        try:
            response = client.request(GET_MEMBER_CHECKS, id=member.id)
        except CommandError as error:
            # Any other status, such as that of a missing right, says nothing about the member.
            if must_serve and error.status == 503:
                message = "has joined the cluster, but does not serve proxies or the API; see its log"
                results.append(CheckResult(member.id, "workers", "error", message))
            continue
        others.append(Replica(member.id, response.version, replace(status, id=member.id), response.settings))
        results += _results_of(response, status, before_s)
    return others, results


def check_proxy_releases(client: Client, replica: Replica) -> Iterator[CheckResult]:
    """Report the proxies that are newer than a cluster of which no member is as new as this command.

    A newer member reports them itself, which costs far less than listing all proxies.
    """
    members = replica.status.members
    if any((member.version or 0) >= build.VERSION for member in members):
        return
    # The user may not check replicas; or this is Global, which is upgraded after its zones and their proxies.
    if replica.settings is None or replica.settings.get("mode") == "global":
        return
    releases = {member.id: member.release or "" for member in members}
    try:
        if warning := newer_proxies_warning(releases, _connected_proxies(client)):
            yield CheckResult(CLUSTER, "upgrade", "warning", warning)
    except CommandError as error:
        yield CheckResult(CLUSTER, "upgrade", "unknown", f"cannot read the releases of the proxies: {error}")


def _connected_proxies(client: Client) -> Iterator[tuple[str, dict[str, Any]]]:
    """Yield the name and the node metadata of each connected proxy. Raises CommandError."""
    for proxy, insight in proxy_insights(client):
        stream = insight["subscriptions"][-1]
        if not stream.get("disconnectTime"):
            yield proxy["name"], {**insight.get("metadata", {}), "version": stream.get("version")}


def _results_of(response: ReplicaChecks, status: ClusterStatus, before_s: float) -> list[CheckResult]:
    newest = max((member.version or 0 for member in status.members), default=0)
    # A newer member knows more about the upgrade, and words the same findings differently.
    is_outdated = any(
        member.id == response.id and (member.version or 0) < newest for member in status.members
    )
    results = [
        CheckResult(
            CLUSTER if check.name in ("members", "backup", "upgrade") else response.id,
            check.name,
            check.status,
            check.message,
        )
        for check in response.checks
        if not (is_outdated and check.name == "upgrade")
    ]
    return [*results, clock_check(response, before_s, time.time())]


def _log_check(client: Client, where: str) -> CheckResult:
    """Check with a linearizable read that the replica has applied everything that the leader has committed."""
    try:
        client.call("GET", "/meshes", params={"consistency": "linearizable", "size": "1"})
    except CommandError as error:
        remedy = "give it time to catch up; if this persists, check its CPU, its disk and its network"
        return CheckResult(where, "log", "error", f"cannot read the newest writes: {error}; {remedy}")
    return CheckResult(where, "log", "ok", "has applied all committed writes")


def clock_check(response: ReplicaChecks, before_s: float, after_s: float) -> CheckResult:
    """Check the skew between a replica's clock and this host's.

    Args:
        before_s: The local Unix time at which the request was sent.
        after_s: The local Unix time after the response arrived.
    """
    where, then_s = response.id, datetime.fromisoformat(response.time).timestamp()
    difference_s = max(before_s - then_s, then_s - after_s, 0.0)
    if difference_s <= CLOCK_DIFFERENCE_MAX_S:
        return CheckResult(where, "clock", "ok", "in sync with this host's clock")
    remedy = "synchronise both, or certificates and tokens may be refused"
    return CheckResult(
        where, "clock", "warning", f"differs from this host's clock by {difference_s:.0f} s; {remedy}"
    )


def compare(replicas: Sequence[Replica]) -> Iterator[CheckResult]:
    """Compare the cluster IDs, versions and settings of one or more replicas, and report unchecked members. Pure."""
    if clusters := _differences([(replica.id, replica.status.cluster_id) for replica in replicas]):
        remedy = "correct the addresses of the context; after a restore, stop the replicas of the old cluster"
        yield CheckResult(CLUSTER, "members", "error", f"these are different clusters: {clusters}; {remedy}")
        return
    if versions := _differences([(replica.id, replica.version) for replica in replicas]):
        yield CheckResult(
            CLUSTER, "versions", "warning", f"{versions}; finish the upgrade: `raftmesh docs howto/upgrade`"
        )
    else:
        yield CheckResult(CLUSTER, "versions", "ok", f"raftmesh {replicas[0].version}")
    told = [(replica.id, replica.settings) for replica in replicas if replica.settings is not None]
    for path in sorted({path for _, settings in told for path in settings}):
        if values := _differences([(name, settings.get(path, "the default")) for name, settings in told]):
            remedy = "give all replicas the same value, and restart those that change"
            yield CheckResult(CLUSTER, "settings", "warning", f"{path} differs: {values}; {remedy}")
    newest = max(replicas, key=lambda replica: replica.status.applied_index)
    yield from _members(newest.status.members, {replica.status.id for replica in replicas})


def _differences(values: Sequence[tuple[str, object]]) -> str:
    """The value of each replica as text; "" if all are equal."""
    if len({str(value) for _, value in values}) == 1:
        return ""
    return ", ".join(f"{replica} has {value}" for replica, value in values)


def _members(members: Sequence[ClusterMember], asked: set[str]) -> Iterator[CheckResult]:
    if others := [member.id for member in members if member.connected and member.id not in asked]:
        remedy = (
            "if they have finished starting, add their API addresses to the context, or with --cp-address"
        )
        yield CheckResult(CLUSTER, "members", "warning", f"not checked: {', '.join(others)}; {remedy}")
