"""Diagnoses the recorded state of proxies, services and zones, for the analyzers in observe/diagnosis."""

from collections.abc import Iterator, Mapping, Sequence, Set
from datetime import datetime

from msgspec.structs import replace

from mesh.analysis.diagnostic import Diagnostic, diagnostic
from mesh.analysis.proxies import ProxySummary
from mesh.analysis.topology import Topology
from mesh.formats.pem import certificates_in
from mesh.kinds.observability.insights import DUPLICATE_VALID_S
from mesh.kinds.security.meshidentity import MeshTrust
from mesh.kinds.security.rollout import rollout_of
from mesh.kinds.services.meshservice import MESH_SERVICE
from mesh.proxies.coverage import gap_of, has_issuing_identity
from mesh.proxies.credential import Credential
from mesh.proxies.readiness import NOT_LISTENING, Reason
from mesh.proxies.unreachable import is_unreachable, unreachable_proxies
from mesh.quarantine.failures import failures
from mesh.reader import Reader
from mesh.resource import Resource, ResourceKey
from raftmesh_api.topology import ServiceSummary, UnreadyPort

# A certificate is near its end if less than this share of its lifetime is left. Then its renewal is overdue: raftmesh
# renews with 0.5 left, a zone of Kuma with 0.2. A fixed time would not fit lifetimes from minutes to months.
LIFETIME_LEFT_MIN = 0.15

LEFT_OUT = (
    "strict mTLS prevents callers from reaching its pods without a sidecar (see `raftmesh doctor namespace`)"
)
_DETAILS_MAX = 3
_OF_APPLICATION = (*NOT_LISTENING, Reason.CHECK_FAILS)
# These have problems of their own: `application-unreachable`, `proxy-not-starting` and `redirection-broken`.
_REPORTED_ELSEWHERE = (*_OF_APPLICATION, Reason.PROXY_STARTING, Reason.REDIRECTION_LOST)
_REMEDIES: Mapping[str, str] = {
    Reason.PROXY_STOPPING: "if it should serve, stop its proxy and start it again",
    Reason.REDIRECTION_PENDING: "if that lasts, see `systemctl status raftmesh-dp-rules` on its host",
}
_PASS_CHECK = "see in the application's log why its check fails, or correct the check"
_TAKE_ROLE = "let a ready instance take the role, as by a promotion, or correct the role's check"
_HOLDS = {"last": "no connected proxy can take its place", "many": "many proxies became unreachable at once"}


def diagnose_topology(
    topology: Topology, now_s: float, awaited: Set[ResourceKey] = frozenset()
) -> Iterator[Diagnostic]:
    """Yield the health, certificate and token problems of all services and proxies at the Unix time `now_s`.

    Args:
        awaited: The proxies that have not reconnected since a restore, so that their recorded state is outdated.
    """
    names = {(key.mesh, key.name) for key in awaited}
    for service in topology.services:
        if service.status == "offline" and any((service.mesh, name) in names for name in service.proxies):
            message = "may be serving, but its proxies have not reconnected since the restore"
            yield diagnostic(
                "not-reconnected", ("Service", service.mesh, service.name, service.zone), message
            )
        else:
            members = [
                topology.proxies.get(ResourceKey("Dataplane", service.mesh, name)) for name in service.proxies
            ]
            yield from _of_service(service, list(filter(None, members)))
    for key, proxy in topology.proxies.items():
        if key in awaited:
            yield diagnostic("proxy-awaited", (*key, proxy.zone), "has not reconnected since the restore")
            continue
        yield from _of_proxy(proxy, now_s)
        if proxy.omitted_sni:
            yield from _of_omitted_sni(proxy)
        yield from _of_credential(proxy, topology.credentials[key])


def missing_identities(reader: Reader, topology: Topology, *, on_global: bool) -> Iterator[Diagnostic]:
    """In meshes that use MeshIdentities, report each connected proxy that has no certificate and cannot get one."""
    meshes = {mesh.name for mesh in reader.list("Mesh") if has_issuing_identity(reader, mesh.name)}
    for key, proxy in topology.proxies.items() if meshes else ():
        is_suspect = key.mesh in meshes and proxy.status != "offline" and not proxy.certificate_expires
        if is_suspect and (gap := gap_of(reader, topology.sources[key][0], on_global=on_global)):
            yield diagnostic("no-identity", (*key, proxy.zone), f"has no identity: {gap.reason}")


def held_removals(
    reader: Reader, topology: Topology, zone: str, awaited: Set[ResourceKey] = frozenset()
) -> Iterator[Diagnostic]:
    """Report the unreachable proxies of a zone whose automatic deletion is overdue, but suspended for safety."""
    offline = [key for key, proxy in topology.proxies.items() if proxy.status == "offline"]
    for mesh in sorted({key.mesh for key in offline if is_unreachable(reader, *key)}):
        for key, _, hold in unreachable_proxies(reader, mesh, zone):
            if hold is not None and key not in awaited:
                yield diagnostic(
                    "removal-held", (*key, zone), f"is unreachable, and its removal is held: {_HOLDS[hold]}"
                )


def untrusted_zones(reader: Reader, zone: str) -> Iterator[Diagnostic]:
    """Report the zones whose proxy certificates are rejected by other zones.

    Args:
        zone: The control plane's zone, or "" on Global.
    """
    for mesh in reader.list("Mesh"):
        for other, domain in _untrusted_domains(reader, mesh.name, zone):
            message = (
                f"has proxies in zone {other} whose CA is not trusted by {'this' if zone else 'every'} zone"
            )
            yield diagnostic("zone-not-trusted", ("Mesh", mesh.name, mesh.name, other), message, domain)


def failed_resources(reader: Reader) -> Iterator[Diagnostic]:
    """Report the resources that are quarantined, or that caused an error when configuration was computed from them."""
    for key, failure in failures(reader).items():
        code = "quarantined" if failure.quarantined else "derivation-failed"
        yield diagnostic(code, (*key, ""), failure.message, failure.error)


def _of_credential(proxy: ProxySummary, credential: Credential) -> Iterator[Diagnostic]:
    subject = proxy.type, proxy.mesh, proxy.name, proxy.zone
    if credential.ignored:
        message = "was registered without labels or tags that its token does not contain"
        yield diagnostic("tags-ignored", subject, message, ", ".join(credential.ignored))
    if credential.overruled:
        message = "was written by an operator, so the definition that its proxy sent is ignored"
        yield diagnostic("resource-ignored", subject, message)
    if credential.admits_zone:
        message = "has a token with the scope cp, with which it can get the keys of all meshes from Global"
        yield diagnostic("zone-token-on-proxy", subject, message, f"token id {credential.id}")
    if credential.binding == "none":
        message = "has an unbound token, with which it can claim the identity and traffic of other services"
        yield diagnostic("unbound-token", subject, message, f"token id {credential.id}")


def _of_omitted_sni(proxy: ProxySummary) -> Iterator[Diagnostic]:
    # Only a zone ingress needs the server name, so calls within the proxy's zone work without it.
    remote = {zone: name for zone, name in (proxy.omitted_sni or {}).items() if zone != proxy.zone}
    if remote:
        yield diagnostic(
            "proxyless-no-sni",
            (proxy.type, proxy.mesh, proxy.name, proxy.zone),
            f"cannot reach a destination in zone {', '.join(remote)}",
            f"its gRPC library does not send the server name (SNI) {min(remote.values())}",
        )


def _of_service(service: ServiceSummary, members: Sequence[ProxySummary]) -> Iterator[Diagnostic]:
    subject = "Service", service.mesh, service.name, service.zone
    if service.held_role:
        # The faults of its instances are reported for their own service.
        if not service.serving:
            detail = "; ".join(
                f"{proxy.name}: {_why_not_held(proxy, service.held_role)}" for proxy in members
            )
            problem = diagnostic("no-healthy-endpoint", subject, "is a role that no instance holds", detail)
            yield replace(problem, remedy=_TAKE_ROLE)
        return
    stopped = {proxy.name: ports for proxy in members if (ports := stopped_ports(proxy, service))}
    # An application that listens at another port of the service runs, and may open these only when it needs them.
    running = {
        proxy.name for proxy in members if service.name in proxy.services and proxy.serves(service.name)
    }
    if down := {name: ports for name, ports in stopped.items() if name not in running}:
        yield _of_stopped_applications(service, down)
    if partly := {name: ports for name, ports in stopped.items() if name in running}:
        numbers = sorted({port.port for ports in partly.values() for port in ports})
        message = f"has instances that run, but do not listen at port {', '.join(map(str, numbers))}"
        yield diagnostic("port-not-listening", subject, message, instances=tuple(partly))
    if stopped and len(stopped) == len(members):
        return
    left_out = f"; {LEFT_OUT}" if service.left_out else ""
    if service.status == "offline":
        message = f"has no healthy endpoint: 0 of {len(service.proxies)} proxies are connected and ready"
        yield diagnostic("no-healthy-endpoint", subject, message + left_out)
    elif service.status == "empty":
        yield diagnostic("no-proxies", subject, f"has no available proxy{left_out}")


def _why_not_held(proxy: ProxySummary, role: str) -> str:
    """Return the last results of a role's checks at an instance, and why that is not ready."""
    results = [
        f"{check.result} since {check.since}" if check.since else check.result
        for check in proxy.checks
        if check.role == role
    ]
    reasons = [port.message for port in proxy.unready_reasons[:1] if proxy.status != "offline"]
    return ", and ".join([*results, *reasons]) or proxy.status


def stopped_ports(proxy: ProxySummary, service: ServiceSummary) -> list[UnreadyPort]:
    """Return a service's ports at which the application of a connected proxy does not listen, or fails a check."""
    if proxy.status == "offline":
        return []
    stopped = [port for port in proxy.unready_reasons if port.reason in _OF_APPLICATION]
    # A MeshService that selects by labels need not have the name of any tag.
    return [port for port in stopped if port.service == service.name or service.name not in proxy.services]


def _of_stopped_applications(service: ServiceSummary, stopped: Mapping[str, list[UnreadyPort]]) -> Diagnostic:
    details = [*dict.fromkeys(f"{name}: {port.message}" for name, ports in stopped.items() for port in ports)]
    problem = diagnostic(
        "application-unreachable",
        ("Service", service.mesh, service.name, service.zone),
        "has instances whose application does not accept connections",
        "; ".join(details[:_DETAILS_MAX]),
        instances=tuple(stopped),
    )
    reasons = {port.reason for ports in stopped.values() for port in ports}
    if reasons == {Reason.CHECK_FAILS}:
        problem = replace(
            problem, message="has instances whose application fails its check", remedy=_PASS_CHECK
        )
    # A proxy that only calls may declare a port that never had an application. Failing calls raise the severity.
    has_run = reasons != {Reason.APPLICATION_NOT_STARTED}
    return problem if has_run and not service.serving else replace(problem, severity="warning")


def _of_readiness(proxy: ProxySummary) -> Iterator[Diagnostic]:
    subject = proxy.type, proxy.mesh, proxy.name, proxy.zone
    unready = [port for port in proxy.unready_reasons if port.reason not in _REPORTED_ELSEWHERE]
    if not unready:
        return
    # A drain also matters while the proxy is disconnected, because it still applies when that returns.
    if unready[0].reason == Reason.DRAINED:
        drain = diagnostic("instance-drained", subject, f"was {unready[0].message}")
        mesh_flag = "" if proxy.mesh == "default" else f" --mesh {proxy.mesh}"
        yield replace(drain, remedy=drain.remedy.replace("NAME", proxy.name + mesh_flag))
        return
    if proxy.status == "offline" or proxy.rejections:
        return
    ports = ", ".join(str(port.port) for port in unready)
    detail = "; ".join(dict.fromkeys(port.message for port in unready))
    problem = diagnostic("inbound-not-ready", subject, f"is not ready on port {ports}", detail)
    yield replace(problem, remedy=_REMEDIES.get(unready[0].reason, problem.remedy))


def _of_proxy(proxy: ProxySummary, now_s: float) -> Iterator[Diagnostic]:
    subject = proxy.type, proxy.mesh, proxy.name, proxy.zone
    if proxy.rejections:
        first, others = proxy.rejections[0], len(proxy.rejections) - 1
        what = f"{first.type.rpartition('.')[2]} {first.name}" + (f" and {others} more" if others else "")
        yield diagnostic(
            "configuration-rejected", subject, f"rejects its configuration: {what}", first.message
        )
    if proxy.status == "offline":
        yield diagnostic(
            "proxy-offline", subject, "is disconnected" if proxy.since else "has never connected"
        )
    yield from _of_readiness(proxy)
    duplicate = proxy.duplicate
    if duplicate is not None and duplicate.refused and duplicate.age_s(now_s) <= DUPLICATE_VALID_S:
        message = (
            f"runs at {proxy.address}, and a second host at {duplicate.address} was refused under its name"
        )
        yield diagnostic("proxy-duplicated", subject, message)
    if expires := proxy.certificate_expires:
        try:
            end_s, start_s = _seconds(expires), _seconds(proxy.certificate_issued or expires)
        except ValueError:  # the insights of other zones are not validated
            return
        if end_s <= now_s:
            yield diagnostic("certificate-expired", subject, f"has a certificate that expired at {expires}")
        elif end_s - now_s < (end_s - start_s) * LIFETIME_LEFT_MIN:
            message = f"has a certificate that expires at {expires} and was not renewed"
            yield diagnostic("certificate-expiring", subject, message)


def _seconds(time: str) -> float:
    return datetime.fromisoformat(time).timestamp()


def _untrusted_domains(reader: Reader, mesh: str, own_zone: str) -> Iterator[tuple[str, str]]:
    """Yield the zone and trust domain of the proxies whose certificates another zone rejects.

    Nothing is reported during a CA rollout, which writes the MeshTrusts itself. See "Zones" in
    docs/concepts/identity.md.

    Args:
        own_zone: The control plane's zone, or "" on Global.
    """
    trusts = reader.list("MeshTrust", mesh)
    if trusts and rollout_of(reader, mesh) is None:
        found = (
            _untrusted_in_zone(reader, mesh, own_zone, trusts)
            if own_zone
            else _untrusted_on_global(reader, mesh, trusts)
        )
        yield from sorted(set(found))


def _untrusted_on_global(
    reader: Reader, mesh: str, trusts: Sequence[Resource[MeshTrust]]
) -> Iterator[tuple[str, str]]:
    """Yield the zone and trust domain of each zone CA that not all zones trust.

    A zone trusts the CAs in its own MeshTrusts and in those written on Global.
    """
    trusted: dict[str, set[tuple[str, bytes]]] = {}
    for trust in trusts:
        pems = (bundle.pem.value.encode() for bundle in trust.spec.ca_bundles if bundle.pem is not None)
        cas = {(trust.spec.trust_domain, certificate) for certificate in certificates_in(*pems)}
        trusted.setdefault(trust.zone if trust.origin == "zone" else "", set()).update(cas)
    shared = trusted.pop("", set())
    by_all = shared | set.intersection(*trusted.values()) if trusted else shared
    for zone, own in trusted.items():
        # A zone creates its CA even if it has no proxies, but then no request can fail.
        if own - by_all and any(dataplane.zone == zone for dataplane in reader.list("Dataplane", mesh)):
            yield from ((zone, domain) for domain, _ in own - by_all)


def _untrusted_in_zone(
    reader: Reader, mesh: str, zone: str, trusts: Sequence[Resource[MeshTrust]]
) -> Iterator[tuple[str, str]]:
    """Yield the zone and trust domain of each remote MeshService for whose SPIFFE IDs this zone has no MeshTrust.

    Only trust domains are compared, because a zone does not know the CAs of other zones.
    """
    known = {trust.spec.trust_domain for trust in trusts}
    for service in MESH_SERVICE.list(reader, mesh):
        ids = (identity.value for identity in service.spec.identities or () if identity.type == "SpiffeID")
        domains = {spiffe_id.removeprefix("spiffe://").partition("/")[0] for spiffe_id in ids}
        if service.zone not in ("", zone) and known.isdisjoint(domains):
            yield from ((service.zone, domain) for domain in domains)
