"""`GET /cluster/checks`: what `raftmesh doctor` prints about a replica.

Each check names what it is about, its status and what to do. `error`: something does not work, or will stop working
within days; `format_warning`: something that the operator should know.
"""

from __future__ import annotations

import asyncio
import datetime
import shutil
import time
from collections.abc import Iterable, Iterator, Mapping
from itertools import islice
from pathlib import Path

from cryptography import x509

from cp.api.administration.zone_links import known_links, why_waiting
from cp.api.context import Context
from cp.api.routing import route
from cp.api.schemas import ANYTHING, TEXT, array, obj, one_of
from cp.api.summaries.expirations import certificate_files, of_file
from cp.auth.issued.renewals import copied_tokens
from cp.auth.open_access import grants, is_loopback, summary
from cp.auth.rights import Right
from cp.pki.certificates.own_names import own_names
from cp.pki.certificates.x509 import host_names
from cp.pki.controllers.mtls_rollout import waiting_messages
from cp.pki.encryption.rotation import member_ids
from cp.pki.encryption.status import describe
from cp.restore.reconnections import HoldReason, held_proxies
from cp.runtime.settings.loader import check as check_settings
from cp.runtime.settings.schema import Config
from cp.runtime.settings.security_profile import is_strict
from cp.runtime.settings.shared import flat, shared_settings
from cp.runtime.view.cluster_version import target_of, upgrade_blockers
from cp.runtime.view.live import Unreadable
from cp.runtime.view.unreadable import REMEDY, describe_unreadable
from cp.write.denied_traffic import denies_everything, format_warning
from kds.budget import EXCEEDED
from kds.link_status import count_of, holder_of
from kds.rules.sharing import list_withheld
from mesh.admission import sizes
from mesh.documents.codec import rfc3339
from mesh.features import cluster_version
from mesh.kinds.mesh import MESH
from mesh.reader import Reader
from mesh.records import LINK_STATUS
from mesh.records.links import LinkStatus
from mesh.registry import KINDS
from mesh.resource import ResourceKey
from mesh.view import View
from mesh.wording import some_of
from raftmesh.api.cluster import Check, CheckStatus, ReplicaChecks
from raftmesh.version import version
from raftstore.errors import StoreError
from raftstore.port import Status

EXPIRES_NOW_S = 7 * 86_400
LARGE_RESOURCES_MAX = 20
COPIED_TOKENS_MAX = 20
DISK_FREE_MIN = 1 << 30  # bytes; a log and its snapshots need a few hundred megabytes
DISK_FREE_PART_MIN = 0.05


@route(
    "GET /cluster/checks",
    right=Right.METADATA,
    tag="cluster",
    response=obj(
        {
            "version": TEXT,
            "settings": ANYTHING,
            "id": TEXT,
            "time": TEXT,
            "checks": array(obj({"name": TEXT, "status": one_of("ok", "warning", "error"), "message": TEXT})),
        }
    ),
)
async def get_checks(context: Context) -> ReplicaChecks:
    """The state of this replica: settings, certificates, disk, open access, connections."""
    now_ms = time.time_ns() // 1_000_000
    checks = await asyncio.to_thread(lambda: list(checks_of_settings(context.config, context.live.view)))
    checks += await _checks_of_cluster(context)
    checks += await asyncio.to_thread(size_checks, context.live.view)
    checks += await asyncio.to_thread(_token_checks, context.live.view, context.live.clock.now())
    return ReplicaChecks(
        id=context.config.raft.node_id,
        time=rfc3339(now_ms),
        version=version(),
        settings=flat(shared_settings(context.config)),
        checks=checks,
    )


def checks_of_settings(config: Config, reader: Reader) -> Iterator[Check]:
    """Yield the checks that need no running replica. Reads files."""
    problems = check_settings(config)
    yield from (Check("settings", "error", each) for each in problems)
    if not problems:
        yield Check("settings", "ok", "all settings are valid")
    open_grants = list(grants(config, reader))
    text = summary(open_grants).removeprefix("open access: ")
    yield Check("open access", "warning" if any(each.is_risky for each in open_grants) else "ok", text)
    yield from _loopback_admin(config, reader)
    yield from _certificates(config)
    yield _disk(config.raft.data_dir)


def _loopback_admin(config: Config, reader: Reader) -> Iterator[Check]:
    """The remedy for `localhostIsAdmin`, and the proxies on this machine, whose connections come from loopback."""
    if not (config.api_server.authn.localhost_is_admin and config.api_server.http.enabled):
        return
    own = set(own_names())
    proxies = [each for kind in ("ZoneIngress", "ZoneEgress", "Dataplane") for each in reader.list(kind)]
    here = [
        f"{each.kind} {each.name}"
        for each in proxies
        if (address := getattr(each.spec.networking, "address", "")) in own or is_loopback(address)
    ]
    text = "apiServer.authn.localhostIsAdmin is true"
    if here:
        names = ", ".join(here[:3]) + (f" and {len(here) - 3} more" if len(here) > 3 else "")
        text = (
            f"URGENT: {text}, and this machine runs {names}: a client of a proxy can become the administrator"
        )
    remedy = "set it to false: raftmesh detects the local token; for other clients see `raftmesh docs security/tokens`"
    yield Check("localhost", "warning", f"{text}; {remedy}")


# --- certificates ---------------------------------------------------------------------------


def _certificates(config: Config) -> Iterator[Check]:
    """The expiry of each certificate file, once."""
    now = datetime.datetime.now(datetime.UTC)
    yield from (certificate_check(path, setting, now) for path, setting in certificate_files(config).items())


def certificate_check(path: Path, setting: str, now: datetime.datetime) -> Check:
    """Return whether a certificate is valid, and for how long."""
    try:
        pem = path.read_bytes()
        certificate = x509.load_pem_x509_certificate(pem)
    except (OSError, ValueError) as error:
        return Check("certificates", "error", f"{setting}: cannot read {path}: {error}")
    expiration, end, now_s = of_file("", path, pem), certificate.not_valid_after_utc, now.timestamp()
    hosts = ", ".join(host_names(certificate))
    text = f"{path} is valid until {end:%Y-%m-%d}" + (f", for {hosts}" if hosts else "")
    if now < certificate.not_valid_before_utc:
        return Check("certificates", "error", f"{setting}: {path} is not valid yet; check the clock")
    if not expiration.is_announced(now_s):
        return Check("certificates", "ok", text)
    status: CheckStatus = "error" if expiration.expires_s - now_s < EXPIRES_NOW_S else "warning"
    return Check("certificates", status, f"{setting}: {path} {expiration.describe(now_s)}; renew it")


def _disk(data_dir: str) -> Check:
    path = Path(data_dir)
    existing = next(each for each in (path, *path.absolute().parents) if each.exists())
    usage = shutil.disk_usage(existing)
    text = f"{usage.free / (1 << 30):.1f} of {usage.total / (1 << 30):.1f} GiB are free for {data_dir}"
    is_low = usage.free < min(DISK_FREE_MIN, usage.total * DISK_FREE_PART_MIN)
    remedy = "; free up space, but do not delete anything in this directory" if is_low else ""
    return Check("disk", "warning" if is_low else "ok", f"raft.dataDir: {text}{remedy}")


# --- the cluster ----------------------------------------------------------------------------


async def _checks_of_cluster(context: Context) -> list[Check]:
    try:
        status = await context.store.status()
    except StoreError as error:
        return [Check("replicas", "error", f"the store is not responding: {error}")]
    view = context.live.view
    return [
        *replica_checks(status, context.live.stale_reason),
        *version_checks(status, view, context.live.unreadable),
        *([Check("clock", "warning", problem)] if (problem := context.live.clock.problem()) else ()),
        *_security_profile(context.config, view),
        *_traffic(view),
        *(_held_changes(view) if context.config.mode == "zone" else ()),
        *(Check("mTLS", "warning", message) for message in waiting_messages(view)),
        *_check_cas(context),
        *_encryption(context, status),
        *link_checks(context.config, view),
    ]


def replica_checks(status: Status, stale_reason: str = "") -> Iterator[Check]:
    """Yield whether the replicas reach each other, and this one accepts writes and serves proxies."""
    lost = [member for member in status.members if not member.connected and member.role != "removed"]
    for member in lost:
        text = f"{status.id} cannot reach {member.id} at {member.address or 'an unknown address'}"
        remedy = "check its process and the network, or replace it: `raftmesh docs howto/replace-a-replica`"
        yield Check("replicas", "error", f"{text}; {remedy}")
    if not status.has_quorum:
        remedy = "writes are unavailable; start more voters, see `raftmesh docs operations/recovery`"
        yield Check("replicas", "error", f"there is no quorum: {remedy}")
    elif not lost:
        yield Check("replicas", "ok", f"{len(status.members)} connected; the leader is {status.leader}")
    if status.read_only_reason:
        yield Check("disk", "error", f"{status.id} rejects writes: {status.read_only_reason}")
    if stale_reason:
        yield Check("replicas", "warning", f"{status.id} serves no new proxies: {stale_reason}")


def version_checks(
    status: Status, reader: Reader, unreadable: Mapping[ResourceKey, Unreadable]
) -> Iterator[Check]:
    """Yield whether an upgrade is unfinished, and whether the view lacks records."""
    current, target = cluster_version(reader), target_of(status)
    if current < target:
        before = "".join(f"{each}; " for each in upgrade_blockers(status))
        text = f"the upgrade is not finished, so the features of cluster version {target} are off; {before}"
        yield Check("upgrade", "warning", f"{text}to finish it, run `raftmesh cluster finish-upgrade`")
    if unreadable:
        yield Check("log", "error", f"cannot read {describe_unreadable(unreadable)}; {REMEDY}")


def _security_profile(config: Config, view: View) -> Iterator[Check]:
    # A replica with an empty view does not know its cluster's profile yet.
    if len(view) and not is_strict(config, view):
        text = "this cluster keeps the unsafe defaults of Kuma and earlier releases"
        if config.access.type == "static":
            text += ", so users without a role can change every Mesh and policy"
        remedy = "read `raftmesh docs security/profile`, then set defaults.securityProfile to strict"
        yield Check("profile", "warning", f"{text}; {remedy}")


def _held_changes(view: View) -> Iterator[Check]:
    """The proxies that are not sent their configuration after a restore (cp/restore/)."""
    if proxies := list(held_proxies(view)):
        text = f"changes are held for {some_of([key.name for key, _ in proxies])} after a restore or an empty start"
        is_urgent = any(held.reason == HoldReason.DIFFERS and not held.renews for _, held in proxies)
        text += ", and certificates are not renewed" if is_urgent else ""
        yield Check(
            "held changes", "error" if is_urgent else "warning", f"{text}; see `raftmesh cluster held`"
        )


def _check_cas(context: Context) -> Iterator[Check]:
    for name, problem in context.external.states(context.live.view):
        yield Check("authorities", "error" if problem else "ok", f"{name}: {problem or 'no request fails'}")


def _encryption(context: Context, status: Status) -> Iterator[Check]:
    report = describe(context.store.inventory, member_ids(status))
    yield from (Check("encryption", "warning", each) for each in report.warnings)
    if not report.warnings and report.state != "off":
        yield Check("encryption", "ok", f"{report.state}, with master key {report.master_key}")


def size_checks(view: View) -> list[Check]:
    """Return the first few stored resources that exceed the limits of a write. It reads every resource."""
    written = (each for each in view.unordered() if KINDS[each.kind].path and not KINDS[each.kind].read_only)
    large = ((each, error) for each in written for error in sizes.size_errors(each)[:1])
    return [
        Check(
            "sizes", "warning", f"{each.kind} {each.name} in mesh {each.mesh!r}: {error.field} {error.reason}"
        )
        for each, error in islice(large, LARGE_RESOURCES_MAX)
    ]


def _token_checks(view: View, now_s: float) -> list[Check]:
    return [
        Check(
            "tokens",
            "warning",
            f"the {token.type} token of {token.name!r} was renewed twice, so it may have been copied; "
            f"replace it, then run `raftmesh revoke token --id {token.id}`",
        )
        for token in copied_tokens(view, now_s)[:COPIED_TOKENS_MAX]
    ]


def _traffic(view: View) -> Iterable[Check]:
    return [
        Check("traffic", "warning", format_warning(mesh.name))
        for mesh in MESH.list(view)
        if denies_everything(mesh.name, view)
    ]


def _admission_of_zones(config: Config) -> Iterator[Check]:
    gets = "gets the keys and CAs of all meshes"
    if config.multizone.global_.kds.auth.type == "none":
        remedy = "remove the setting, and use `raftmesh zone token` or `raftmesh zone allow` for each zone"
        text = f"multizone.global.kds.auth.type is none: anyone who can reach the KDS port {gets}; {remedy}"
        yield Check("zones", "warning", text)


def _keys_of_zones(reader: Reader) -> Iterator[Check]:
    """Report the Kuma zones that lack a private signing key."""
    for link in LINK_STATUS.values(reader):
        if reason := next((each.reason for each in link.problems if "--signing-keys" in each.reason), ""):
            yield Check("zones", "warning", f"zone {link.zone} lacks a signing key: {reason}")


def link_checks(config: Config, reader: View) -> Iterator[Check]:
    """Yield whether the links between zones and Global need attention."""
    if config.mode == "global":
        yield from _admission_of_zones(config)
        yield from _keys_of_zones(reader)
    for link in known_links(config, reader):
        if refused := why_waiting(reader, link.zone) or (link.connected and link.notice):
            yield Check("zones", "error", refused)
        elif not link.connected:
            reason = f": {link.last_error}" if link.last_error else ""
            yield Check("zones", "warning", f"the link of {link.zone} is not connected{reason}")
        elif not link.held and not link.held_by_peer:
            yield Check("zones", "ok", f"the link of {link.zone} is connected")
        if count := count_of((*link.held, *link.held_by_peer)):
            remedy = (
                f"`raftmesh zone status {link.zone}` shows them, and `raftmesh zone confirm` releases them"
            )
            yield Check(
                "held changes", "warning", f"the link of {link.zone} holds {count} differences; {remedy}"
            )
        if config.mode == "global":
            if link.connected and (rival := holder_of(reader, link.zone).rival) is not None:
                text = f"another cluster, at {rival.address}, has claimed the name of zone {link.zone}"
                yield Check(
                    "zones", "warning", f"{text}; stop it, or give it its own name (multizone.zone.name)"
                )
            yield from _containment(reader, link)


def _containment(reader: Reader, link: LinkStatus) -> Iterator[Check]:
    """What Global does not take from a zone, or does not pass on."""
    more = f"see `raftmesh zone status {link.zone}`"
    if kept := list(list_withheld(reader, link.zone)):
        first = f"{kept[0].key.kind} {kept[0].key.name}: {kept[0].reason}"
        yield Check(
            "zones",
            "warning",
            f"other zones do not get {len(kept)} resources of {link.zone}; {first}; {more}",
        )
    if over := [each for each in link.problems if each.side == "here" and each.reason.startswith(EXCEEDED)]:
        yield Check(
            "zones", "error", f"{over[0].kind} {over[0].name} of {link.zone} {over[0].reason}; {more}"
        )
