"""Analyzers of the links and the trust between zones."""

from collections.abc import Iterator

from cp.runtime.settings.schema import Config
from cp.runtime.view.cluster_version import unfinished_zone, zone_version, zones_below
from cp.services.host_addresses import LOOKUP_S_MAX
from cp.zones.links import known_links, why_waiting
from kds.budget import EXCEEDED
from kds.events.session import OLDEST_PEER
from kds.link_status import count_of, holder_of, permissions_of
from kds.rules.receiver import parse_version
from kds.rules.sharing import list_withheld
from mesh.analysis.diagnostic import Diagnostic, about, diagnostic
from mesh.analysis.proxy_state import untrusted_zones
from mesh.analysis.registry import Needs, analyzer
from mesh.features import Feature, cluster_version
from mesh.proxies.host_addresses import advertised_names, ip_of
from mesh.proxies.ingress_addresses import address_conflicts
from mesh.reader import Reader
from mesh.records import LINK_STATUS, ZONE_PERMISSIONS
from mesh.records.links import LinkStatus
from mesh.view import View
from observe.diagnosis.inputs import ClusterState, Replica, replica_check
from raftmesh_api.version import BASED_ON_KUMA, version


@analyzer("zone-not-trusted", needs=Needs.CLUSTER)
def check_zone_trust(state: ClusterState) -> Iterator[Diagnostic]:
    """Report the zones whose certificates other zones refuse."""
    return untrusted_zones(state.view, state.zone)


@analyzer("ingress-address-conflict", needs=Needs.CLUSTER)
def check_ingress_addresses(state: ClusterState) -> Iterator[Diagnostic]:
    """Report the zones whose ingresses advertise the same address, as in private networks behind NAT."""
    conflicts: dict[str, str] = {}
    for mesh in state.view.list("Mesh"):
        conflicts |= address_conflicts(state.view, mesh.name)
    for zone, detail in conflicts.items():
        message = "advertises the same ingress address as another zone"
        yield diagnostic("ingress-address-conflict", ("Zone", "", zone, zone), message, detail)


@analyzer("ingress-name-unresolved", needs=Needs.CLUSTER)
def check_ingress_names(state: ClusterState) -> Iterator[Diagnostic]:
    """Report the ingresses that advertise a host name for which this zone has found no address."""
    # Global looks up no names.
    for ingress in state.view.list("ZoneIngress") if state.zone else ():
        is_new = state.now_s < ingress.created_ms / 1000 + LOOKUP_S_MAX
        for name in () if is_new else advertised_names(ingress):
            if not ip_of(state.view, name):
                message = f"advertises the host name {name}, which does not resolve in zone {state.zone}"
                yield about(ingress, "ingress-name-unresolved", message)


@analyzer("zone-disconnected", "zone-not-synchronised", needs=Needs.CLUSTER)
def check_zone_links(state: ClusterState) -> Iterator[Diagnostic]:
    """Report the zones that are disconnected from Global, or whose resources differ from Global's."""
    return diagnose_links(state.config, state.view)


def diagnose_links(config: Config, view: View) -> Iterator[Diagnostic]:
    """Yield the problems of the links between Global and its zones."""
    for link in known_links(config, view):
        subject = "Zone", "", link.zone, link.zone
        if not link.connected:
            yield diagnostic("zone-disconnected", subject, "is not connected to Global", link.last_error)
        elif count := link.withheld + link.refused + count_of((*link.held, *link.held_by_peer)):
            yield diagnostic("zone-not-synchronised", subject, f"differs from Global in {count} resources")


@analyzer("zones", "zone-disconnected", "held changes", needs=Needs.REPLICA)
def check_zone_operation(replica: Replica) -> Iterator[Diagnostic]:
    """Report zones that are disconnected, unauthenticated or claimed twice, or have withheld or refused resources."""
    config = replica.config
    reader = replica.view
    if config.mode == "global":
        yield from _admission_of_zones(config, reader)
        yield from _keys_of_zones(reader)
    for link in known_links(config, reader):
        if refused := why_waiting(reader, link.zone) or (link.connected and link.notice):
            yield replica_check("zones", "error", refused)
        elif not link.connected:
            reason = f": {link.last_error}" if link.last_error else ""
            yield replica_check(
                "zone-disconnected", "warning", f"the link of {link.zone} is not connected{reason}"
            )
        elif not link.held and not link.held_by_peer:
            yield replica_check("zones", "info", f"the link of {link.zone} is connected")
        if count := count_of((*link.held, *link.held_by_peer)):
            remedy = (
                f"`raftmesh zone status {link.zone}` shows them, and `raftmesh confirm zone` releases them"
            )
            yield replica_check(
                "held changes",
                "warning",
                f"zone {link.zone} has {count} held changes that await confirmation; {remedy}",
            )
        if config.mode == "global":
            if link.connected and (rival := holder_of(reader, link.zone).rival) is not None:
                text = f"another cluster, at {rival.address}, has claimed the name of zone {link.zone}"
                yield replica_check(
                    "zones", "warning", f"{text}; stop it, or give it its own name (multizone.zone.name)"
                )
            yield from _check_blocked_resources(reader, link)


@analyzer("upgrade", needs=Needs.REPLICA)
def check_zone_releases(replica: Replica) -> Iterator[Diagnostic]:
    """Report the zones that are older than Global or run an unsupported Kuma, and a Global that is too old."""
    is_global = replica.config.mode == "global"
    current = cluster_version(replica.view)
    behind = zones_below(replica.config, replica.view, current)
    for link in known_links(replica.config, replica.view):
        release = parse_version(link.peer_version)[:2]
        # The link has never connected, or the peer is a development build.
        if not any(release):
            continue
        peer = f"zone {link.zone}" if is_global else "Global"
        runs = f"{peer} runs {'Kuma' if link.protocol == 'kds' else 'raftmesh'} {link.peer_version:.20}"
        remedy = "upgrade it: `raftmesh docs howto/upgrade`"
        if link.protocol == "kds":
            if release < parse_version(BASED_ON_KUMA)[:2]:
                text = f"{runs}, which is not supported, and may misread resources"
                yield replica_check(
                    "upgrade", "warning", f"{text}; upgrade it to Kuma {BASED_ON_KUMA} or newer"
                )
        elif release < OLDEST_PEER:
            yield replica_check(
                "upgrade", "error", f"{runs}, whose link raftmesh {version()} refuses; {remedy}"
            )
        elif link in behind:
            lacking = (
                feature.title for feature in Feature if zone_version(link) < feature.version <= current
            )
            harm = (
                f"Until then, it may ignore these features, also in Global's policies: {'; '.join(lacking)}"
            )
            text = f"Global is at cluster version {current}, but {unfinished_zone(link)}. {harm}"
            yield replica_check("upgrade", "warning", text)
        elif is_global and release < parse_version(version())[:2]:
            text = f"{runs}, which is older than Global's {version()}, so Global's next release may refuse it"
            yield replica_check("upgrade", "warning", f"{text}; {remedy}")


def _admission_of_zones(config: Config, reader: Reader) -> Iterator[Diagnostic]:
    gets = "gets the keys and CAs of all meshes"
    if config.multizone.global_.kds.auth.type == "none":
        remedy = "remove the setting, and use `raftmesh zone token` or `raftmesh zone allow` for each zone"
        text = f"multizone.global.kds.auth.type is none: anyone who can reach the KDS port {gets}; {remedy}"
        yield replica_check("zones", "warning", text)
    for zone in ZONE_PERMISSIONS.suffixes(reader):
        permissions = permissions_of(reader, zone)
        if permissions.without_token and not permissions.networks:
            text = (
                f"zone {zone} may connect without a token from any address: anyone who knows its name {gets}"
            )
            remedy = f"run `raftmesh zone allow {zone} --without-token --from CIDR`"
            yield replica_check("zones", "warning", f"{text}; {remedy}")


def _keys_of_zones(reader: Reader) -> Iterator[Diagnostic]:
    """Report the Kuma zones that lack a private signing key."""
    for link in LINK_STATUS.values(reader):
        if reason := next(
            (problem.reason for problem in link.problems if "--signing-keys" in problem.reason), ""
        ):
            yield replica_check("zones", "warning", f"zone {link.zone} lacks a signing key: {reason}")


def _check_blocked_resources(reader: Reader, link: LinkStatus) -> Iterator[Diagnostic]:
    """Report the resources that Global refuses from a zone, or withholds from other zones."""
    more = f"see `raftmesh zone status {link.zone}`"
    if kept := list(list_withheld(reader, link.zone)):
        first = f"{kept[0].key.kind} {kept[0].key.name}: {kept[0].reason}"
        yield replica_check(
            "zones",
            "warning",
            f"other zones do not get {len(kept)} resources of {link.zone}; {first}; {more}",
        )
    if over := [
        problem for problem in link.problems if problem.side == "here" and problem.reason.startswith(EXCEEDED)
    ]:
        yield replica_check(
            "zones", "error", f"{over[0].kind} {over[0].name} of {link.zone} {over[0].reason}; {more}"
        )
