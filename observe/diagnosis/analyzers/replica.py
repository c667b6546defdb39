"""Analyzers of a running replica, and of the cluster's operation. Only operators see their diagnostics."""

from collections.abc import Iterator
from itertools import islice

from cp.auth.builtin_roles import PREFIX, PROMETHEUS
from cp.auth.issued.records import unrevoked
from cp.auth.issued.renewals import copied_tokens
from cp.auth.key_rotation import running_rotation
from cp.key_rotation.inventory import former_members
from cp.membership.admission import awaits_vote, is_voter
from cp.membership.promotion import VOTERS_MIN
from cp.net import descriptors
from cp.pki.encryption.rotation import member_ids
from cp.proxies.lifecycle.presence import is_open, newest
from cp.restore.reconnections import HoldReason, held_proxies
from cp.rollouts.mtls_rollout import waiting_messages
from cp.runtime.settings.security_profile import is_strict
from cp.runtime.view.cluster_version import target_of, unfinished_zone, upgrade_blockers, zones_below
from cp.runtime.view.unreadable import REMEDY, describe_unreadable
from mesh.admission import sizes
from mesh.analysis.diagnostic import Diagnostic
from mesh.analysis.registry import Needs, analyzer
from mesh.analysis.status.pending_precedence import pending_warnings
from mesh.analysis.upgrade_order import LAST_STEPS, newer_proxies_warning
from mesh.documents.codec import rfc3339
from mesh.features import cluster_version
from mesh.proxies.insights import PROXIES, recorded_metadata
from mesh.records import ISSUED_TOKEN
from mesh.registry import KINDS
from mesh.view import View
from mesh.wording import some_of
from observe.diagnosis.expirations import TOKEN_NOTICE_S
from observe.diagnosis.inputs import Replica, replica_check

LARGE_RESOURCES_MAX = 20
COPIED_TOKENS_MAX = 20


@analyzer("replicas", "disk", needs=Needs.REPLICA)
def check_quorum(replica: Replica) -> Iterator[Diagnostic]:
    """Report unreachable and duplicated replicas, a lost quorum, and a replica that rejects writes or new proxies."""
    status = replica.status
    lost = [member for member in status.members if not member.connected and member.role != "removed"]
    for member in lost:
        text = f"{status.id} cannot reach {member.id} at {member.address or 'an unknown address'}"
        reason = member.failure or "it has not responded yet"
        remedy = "if it is lost, replace it: `raftmesh docs operations/membership`"
        yield replica_check("replicas", "error", f"{text}; last attempt: {reason}; {remedy}")
    for node_id, host in status.non_members:
        text = f"{node_id} is still running at {host}, but it is not a member of this cluster"
        remedy = "stop it; to use that host again, erase its data directory and let it join"
        yield replica_check("replicas", "warning", f"{text}; {remedy}")
    for member in status.members:
        if member.duplicate is not None:
            refused, kept = member.duplicate
            text = (
                f"{member.id} runs at {kept}, and a copy of it at {refused} was refused within the last hour"
            )
            remedy = f"check that {kept} is the host to keep, and see `raftmesh docs operations/membership`"
            yield replica_check("replicas", "warning", f"{text}; {remedy}")
    if not status.has_quorum:
        remedy = (
            "writes are unavailable; start more voters, or name one with `cp run --peer` if all have new addresses; "
            "see `raftmesh docs operations/backup#a-lost-quorum`"
        )
        yield replica_check("replicas", "error", f"there is no quorum: {remedy}")
    elif not lost:
        yield replica_check(
            "replicas", "info", f"{len(status.members)} connected; the leader is {status.leader}"
        )
    if status.read_only_reason:
        yield replica_check("disk", "error", f"{status.id} rejects writes: {status.read_only_reason}")
    if replica.descriptor_shortage:
        text = f"within the last hour, {status.id} {replica.descriptor_shortage}"
        yield replica_check("replicas", "warning", f"{text}; {descriptors.REMEDY}")
    if replica.stale_reason:
        yield replica_check(
            "replicas", "warning", f"{status.id} serves no new proxies: {replica.stale_reason}"
        )


@analyzer("members", needs=Needs.REPLICA)
def check_members(replica: Replica) -> Iterator[Diagnostic]:
    """Report an unfinished membership change, and an even number of voters."""
    members = replica.status.members
    voters = sum(map(is_voter, members))
    waiting = ", ".join(member.id for member in members if awaits_vote(replica.view, member))
    lost = [member.id for member in members if is_voter(member) and not member.connected]
    if pending := [member.id for member in members if member.wanted in ("voter", "removed")]:
        remedy = "start the new replica, or abandon the change with `raftmesh cluster remove`"
        yield replica_check(
            "members", "warning", f"a membership change for {', '.join(pending)} is pending; {remedy}"
        )
    elif waiting and voters < VOTERS_MIN:
        remedy = "a new replica votes once it has caught up and there are three; start it, or join another"
        yield replica_check("members", "warning", f"not voting yet: {waiting}; {remedy}")
    elif voters and voters % 2 == 0:
        text = f"{voters} voters tolerate no more failures than {voters - 1}"
        remedy = "add one with `raftmesh cluster token`"
        if lost and voters > VOTERS_MIN:
            remedy = f"if {lost[0]} is lost, run `raftmesh cluster remove {lost[0]}`"
        yield replica_check("members", "warning", f"{text}; {remedy}")
    elif waiting:
        yield replica_check("members", "info", f"standing by to replace a lost voter: {waiting}")


@analyzer("keys", needs=Needs.REPLICA)
def check_keys(replica: Replica) -> Iterator[Diagnostic]:
    """Report an unfinished key rotation, and former members whose disks have the current keys."""
    command = "`raftmesh cluster rotate-keys`"
    if rotation := running_rotation(replica.view):
        yield replica_check(
            "keys", "warning", f"the key rotation is at the step {rotation.step}; continue it with {command}"
        )
    elif former := former_members(replica.view, member_ids(replica.status)):
        text = (
            f"the disks of the former members {some_of(former)} still hold the cluster's keys; "
            f"unless they have been erased, run {command}"
        )
        yield replica_check("keys", "info", text)


@analyzer("upgrade", "log", needs=Needs.REPLICA)
def check_upgrade(replica: Replica) -> Iterator[Diagnostic]:
    """Report an unfinished upgrade, the policies that wait for it, and the records that this release cannot read."""
    status = replica.status
    unreadable = replica.unreadable
    current, target = cluster_version(replica.view), target_of(status)
    if current < target:
        zones = map(unfinished_zone, zones_below(replica.config, replica.view, target))
        before = "".join(f"{blocker}; " for blocker in (*upgrade_blockers(status), *zones))
        text = f"the upgrade is not finished, so the features of cluster version {target} are off; {before}"
        yield replica_check("upgrade", "warning", f"{text}after the replicas, {LAST_STEPS}")
        for warning in pending_warnings(replica.view, is_global=replica.config.mode == "global"):
            yield replica_check("upgrade", "warning", warning)
    if unreadable:
        yield replica_check("log", "error", f"cannot read {describe_unreadable(unreadable)}; {REMEDY}")


@analyzer("upgrade", needs=Needs.REPLICA)
def check_proxy_releases(replica: Replica) -> Iterator[Diagnostic]:
    """Report the connected proxies whose runner is of a newer release than a replica."""
    # Zones and their proxies are upgraded before Global, which serves none of them.
    if replica.config.mode == "global":
        return
    releases = {member.id: member.release for member in replica.status.members}
    insights = (insight for kind in PROXIES for insight in replica.view.list(kind))
    proxies = ((insight.name, recorded_metadata(insight)) for insight in insights if is_open(newest(insight)))
    if warning := newer_proxies_warning(releases, proxies):
        yield replica_check("upgrade", "warning", warning)


@analyzer("clock", needs=Needs.REPLICA)
def check_clock(replica: Replica) -> Iterator[Diagnostic]:
    """Report a clock that differs from the cluster's."""
    if replica.clock_problem:
        yield replica_check("clock", "warning", replica.clock_problem)


@analyzer("profile", needs=Needs.REPLICA)
def check_security_profile(replica: Replica) -> Iterator[Diagnostic]:
    """Report a cluster that does not use the strict security profile."""
    config = replica.config
    view = replica.view
    # A replica with an empty view does not know its cluster's profile yet.
    if len(view) and not is_strict(config, view):
        text = "this cluster keeps the unsafe defaults of Kuma and earlier releases"
        if config.access.type == "static":
            text += ", so users without a role can change every Mesh and policy"
        remedy = "read `raftmesh docs security/roles#the-security-profile`, then set defaults.securityProfile to strict"
        yield replica_check("profile", "warning", f"{text}; {remedy}")


@analyzer("held changes", needs=Needs.REPLICA)
def check_held_proxies(replica: Replica) -> Iterator[Diagnostic]:
    """Report the proxies from which xDS updates are withheld after a restore."""
    if replica.config.mode != "zone":
        return
    if proxies := list(held_proxies(replica.view)):
        text = f"changes are held for {some_of([key.name for key, _ in proxies])} after a restore or an empty start"
        is_urgent = any(held.reason == HoldReason.DIFFERS and not held.renews for _, held in proxies)
        text += ", and certificates are not renewed" if is_urgent else ""
        yield replica_check(
            "held changes", "error" if is_urgent else "warning", f"{text}; see `raftmesh confirm --list`"
        )


@analyzer("mTLS", needs=Needs.REPLICA)
def check_mtls_switch(replica: Replica) -> Iterator[Diagnostic]:
    """Report the proxies for which enabling or disabling mTLS is waiting."""
    for message in waiting_messages(replica.view):
        yield replica_check("mTLS", "warning", message)


@analyzer("authorities", needs=Needs.REPLICA)
def check_external_cas(replica: Replica) -> Iterator[Diagnostic]:
    """Report the external CAs whose requests fail."""
    for name, error in replica.external_cas:
        yield replica_check(
            "authorities", "error" if error else "info", f"{name}: {error or 'no request fails'}"
        )


@analyzer("history", needs=Needs.REPLICA)
def check_history_size(replica: Replica) -> Iterator[Diagnostic]:
    """Report that the size limit is about to delete users' changes before their time."""
    if replica.history_warning:
        yield replica_check("history", "warning", replica.history_warning)


@analyzer("encryption", needs=Needs.REPLICA)
def check_encryption(replica: Replica) -> Iterator[Diagnostic]:
    """Report the faults of encryption at rest, such as a locked replica."""
    report = replica.encryption
    for warning in report.warnings:
        yield replica_check("encryption", "warning", warning)
    if not report.warnings and report.state != "off":
        yield replica_check("encryption", "info", f"{report.state}, with master key {report.master_key}")


@analyzer("sizes", needs=Needs.REPLICA)
def check_sizes(replica: Replica) -> Iterator[Diagnostic]:
    """Report stored resources that exceed the size limits for new writes. Only the first few are listed."""
    return islice(_oversized(replica.view), LARGE_RESOURCES_MAX)


def _oversized(view: View) -> Iterator[Diagnostic]:
    for resource in view.unordered():
        kind = KINDS[resource.kind]
        if kind.path and not kind.read_only and (errors := sizes.size_errors(resource)):
            name = f"{resource.kind} {resource.name} in mesh {resource.mesh!r}"
            yield replica_check("sizes", "warning", f"{name}: {errors[0].field} {errors[0].reason}")


@analyzer("tokens", needs=Needs.REPLICA)
def check_copied_tokens(replica: Replica) -> Iterator[Diagnostic]:
    """Report the tokens that were renewed twice, and so may have been stolen."""
    for token in copied_tokens(replica.view, replica.now_s)[:COPIED_TOKENS_MAX]:
        text = f"the {token.type} token of {token.name!r} was renewed twice, so it may have been copied"
        yield replica_check(
            "tokens", "warning", f"{text}; replace it, then run `raftmesh revoke token --id {token.id}`"
        )


@analyzer("tokens", needs=Needs.REPLICA)
def check_prometheus_tokens(replica: Replica) -> Iterator[Diagnostic]:
    """Report the tokens of Prometheus that expire soon, and have no successor. It would stop finding new proxies."""
    view, role = replica.view, PREFIX + PROMETHEUS
    tokens = (token for token in ISSUED_TOKEN.values(view) if role in token.claims.get("Groups", ()))
    by_expiry = sorted(unrevoked(view, tokens), key=lambda token: token.expires_s)
    for token in {token.name: token for token in by_expiry}.values():
        if token.expires_s - replica.now_s < min(TOKEN_NOTICE_S, (token.expires_s - token.issued_s) / 4):
            text = f"the token of {token.name!r} ends at {rfc3339(token.expires_s * 1000)}"
            remedy = f"give Prometheus another from `raftmesh generate user-token --role {PROMETHEUS}`"
            yield replica_check("tokens", "warning", f"{text}; {remedy}")
