"""What is broken among proxies and services, each with its remedy."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from datetime import datetime
from typing import Literal

from msgspec import Struct

from mesh.health import protocols
from mesh.health.failures import failures
from mesh.health.permissions import mismatches
from mesh.health.proxies import ProxySummary
from mesh.health.service_ports import problems_of
from mesh.health.services import ServiceSummary
from mesh.health.topology import Topology
from mesh.health.trust import untrusted
from mesh.proxies.coverage import gap_of, has_issuing_identity
from mesh.proxies.credential import Credential, credential_in
from mesh.proxies.external_access import DIRECT, DIRECT_FROM, is_unreachable
from mesh.proxies.silence import silent_proxies
from mesh.reader import Reader

Severity = Literal["error", "warning"]
# A certificate is near its end if less than this share of its lifetime is left. Then its renewal is overdue: raftmesh
# renews with 0.5 left, a zone of Kuma with 0.2. A fixed time would not fit lifetimes from minutes to months.
LIFETIME_LEFT_MIN = 0.15

_RENEW = "check that the proxy is connected, and that the mesh's CA is valid"
_ROTATE = "replace it with raftmesh mesh rotate-ca"
_REPLACE = (
    "replace its token file with a new token of raftmesh generate, or it cannot connect again after the expiry; "
    "restart it if it was started under an earlier release; the new token is shown from its next connection on"
)
_HOLDS = {"last": "no connected proxy can take its place", "many": "many proxies fell silent at once"}
CODES: dict[str, tuple[Severity, str]] = {
    "set-aside": ("error", "simplify or split it and apply it again, or delete it"),
    "derivation-failed": ("error", "correct or delete it; if it is valid, report the error as a bug"),
    "no-healthy-endpoint": ("error", "start its proxies and applications, or delete their Dataplanes"),
    "configuration-rejected": ("error", "correct or undo the change that caused it"),
    "authority-expired": ("error", _ROTATE),
    "token-expired": ("error", _REPLACE),
    "certificate-expired": ("error", _RENEW),
    "traffic-denied": ("error", "apply a MeshTrafficPermission that allows the calls that you need"),
    "permission-by-tags": ("error", "replace `from` with `rules` that name the SPIFFE IDs of the clients"),
    "no-egress": (
        "error",
        f'start an egress, or allow direct connections with the label {DIRECT_FROM}SERVICE: "true" for each client, '
        f'or {DIRECT}: "true" for all',
    ),
    "clients-turned-away": (
        "error",
        "give these clients a proxy, or let them in with a MeshTLS that has the mode Permissive",
    ),
    "zone-disconnected": ("error", "check the control planes at both ends, and the zone's token"),
    "authority-expiring": ("warning", _ROTATE),
    "admin-ca-expiring": ("warning", "delete this secret; the control plane creates a new one"),
    "token-expiring": ("warning", _REPLACE),
    "certificate-expiring": ("warning", _RENEW),
    "zone-not-synchronised": ("warning", "see the zone's status for the resources and the reasons"),
    "zone-not-trusted": (
        "warning",
        "run raftmesh mesh trust-zones on Global, or calls between the zones fail",
    ),
    "policy-without-mtls": ("warning", "enable mtls in the Mesh, or apply a MeshIdentity"),
    "denial-of-old-id": ("warning", "add the client's new SPIFFE ID to `deny`"),
    "policy-at-gateway": (
        "warning",
        "gateways accept every client; restrict them with routes or a firewall, or deny the gateway at the services",
    ),
    "denial-in-permissive-mode": ("warning", "use strict mode when all clients have a proxy"),
    "denial-of-external-service": (
        "warning",
        "use a Dataplane with a ZoneEgress listener as the egress, which enforces permissions, or set "
        "routing.defaultForbidMeshExternalServiceAccess",
    ),
    "denial-by-label": (
        "warning",
        "add the tag to the client's inbounds, or deny its SPIFFE ID with `rules`",
    ),
    "other-protocol": (
        "warning",
        "use the settings for that protocol, or declare the right one (appProtocol, protocol or kuma.io/protocol)",
    ),
    "no-builtin-gateway": ("warning", "select the proxies of the destination, and use `rules`"),
    "destination-at-gateway": ("warning", "use the kind Mesh or MeshHTTPRoute in the entry's targetRef"),
    "gateway-not-covered": (
        "warning",
        "a builtin gateway takes these settings from an entry for its MeshHTTPRoute: write one, and set "
        "targetRef.proxyTypes to [Sidecar] here",
    ),
    "tags-of-other-zones": (
        "warning",
        "write it on Global, or use `rules` with the SPIFFE IDs of the clients",
    ),
    "idle-at-gateway": ("warning", "select the gateway's Dataplanes, and set idleTimeout in `rules`"),
    "no-identity": ("warning", "correct its labels, or the MeshIdentity"),
    "tags-ignored": ("warning", "restart it with a token from raftmesh generate dataplane-token -f FILE"),
    "resource-ignored": (
        "warning",
        "apply the proxy's file, or delete the stored resource and restart the proxy",
    ),
    "log-not-written": (
        "warning",
        "start their runners with --access-log-dir, or add the directory to the setting defaults.accessLogDirs",
    ),
    "cache-not-written": (
        "warning",
        "free some space or correct the permissions of its --cache-dir; until then it would start with an outdated "
        "configuration, or not at all, if no control plane answers",
    ),
    "redirection-broken": (
        "error",
        "do this on the proxy's machine; the runner's log lists all such problems",
    ),
    "removal-held": (
        "warning",
        "restore its connection to the control plane; if it is gone, delete it, or all silent ones with "
        "raftmesh delete TYPE --silent",
    ),
    "port-conflict": (
        "warning",
        "use the same inbound port at all instances, or write a MeshService whose targetPort is the inbounds' name",
    ),
    "invalid-service-name": (
        "warning",
        "use at most 63 lower-case letters, digits and hyphens, starting with a letter, or write a MeshService "
        "that selects it",
    ),
    "no-proxies": ("warning", "start a proxy for it, correct its selector, or delete it"),
    "inbound-not-ready": ("warning", "check that the application runs and listens on its port"),
    "proxy-offline": ("warning", "check the log of its runner, or delete it if it is gone"),
    "zone-token-on-proxy": (
        "warning",
        "give it a token from raftmesh generate zone-token --scope ingress or egress, and revoke the old one",
    ),
    "unbound-token": (
        "warning",
        "restart it with a token from raftmesh generate dataplane-token -f FILE, and only then revoke the old one",
    ),
}
"""Severity and remedy of each code, the most urgent first."""


class Trouble(Struct, frozen=True):
    """One thing that is broken. type: a kind of resource, or "Service". message: a predicate of `name`.

    detail: the words of Envoy or of a peer; may be empty.
    """

    severity: Severity
    code: str
    type: str
    mesh: str
    name: str
    zone: str
    message: str
    detail: str
    remedy: str


def trouble(code: str, subject: tuple[str, str, str, str], message: str, detail: str = "") -> Trouble:
    """A trouble with the severity and remedy of its code. subject: type, mesh, name and zone."""
    severity, remedy = CODES[code]
    return Trouble(severity, code, *subject, message, detail, remedy)


def by_urgency(troubles: Iterable[Trouble]) -> list[Trouble]:
    """The troubles in the order of CODES."""
    ranks = {code: rank for rank, code in enumerate(CODES)}
    return sorted(troubles, key=lambda each: ranks[each.code])


def troubles_of(topology: Topology, now_s: float) -> Iterator[Trouble]:
    """The troubles of all services and proxies. now_s: Unix seconds."""
    for service in topology.services:
        yield from _of_service(service)
    for key, proxy in topology.proxies.items():
        yield from _of_proxy(proxy, now_s)
        yield from _of_credential(proxy, credential_in(topology.sources[key][1]))


def missing_identities(reader: Reader, topology: Topology, *, on_global: bool) -> Iterator[Trouble]:
    """The connected proxies without a certificate that will get none, in meshes with MeshIdentities."""
    meshes = {mesh.name for mesh in reader.list("Mesh") if has_issuing_identity(reader, mesh.name)}
    for key, proxy in topology.proxies.items() if meshes else ():
        is_suspect = key.mesh in meshes and proxy.status != "offline" and not proxy.certificate_expires
        if is_suspect and (gap := gap_of(reader, topology.sources[key][0], on_global=on_global)):
            yield trouble("no-identity", (*key, proxy.zone), f"has no identity: {gap.reason}")


def held_removals(reader: Reader, topology: Topology, zone: str) -> Iterator[Trouble]:
    """The silent proxies of a zone that are kept beyond the retention time."""
    for mesh in sorted({key.mesh for key, proxy in topology.proxies.items() if proxy.status == "offline"}):
        for key, _, hold in silent_proxies(reader, mesh, zone):
            if hold is not None:
                yield trouble(
                    "removal-held", (*key, zone), f"is silent, and its removal is held: {_HOLDS[hold]}"
                )


def unenforced_policies(reader: Reader) -> Iterator[Trouble]:
    """The permissions and TLS modes that certificates cannot enforce as they are written, and the settings that do not
    fit the traffic that they select."""
    for mesh in reader.list("Mesh"):
        others = (each for kind in sorted(protocols.KINDS) for each in reader.list(kind, mesh.name))
        for policy, code, message in (*mismatches(reader, mesh.name), *protocols.misfits(reader, others)):
            yield trouble(code, (*policy.key, policy.zone), message)


def untrusted_zones(reader: Reader, zone: str) -> Iterator[Trouble]:
    """The zones whose certificates other zones refuse. zone: the own one; "" on Global."""
    for mesh in reader.list("Mesh"):
        for other, domain in untrusted(reader, mesh.name, zone):
            message = (
                f"has proxies in zone {other} whose CA is not trusted by {'this' if zone else 'every'} zone"
            )
            yield trouble("zone-not-trusted", ("Mesh", mesh.name, mesh.name, other), message, domain)


def failed_resources(reader: Reader) -> Iterator[Trouble]:
    """The resources that are set aside, or from which something cannot be derived."""
    for key, failure in failures(reader).items():
        code = "set-aside" if failure.set_aside else "derivation-failed"
        yield trouble(code, (*key, ""), failure.message, failure.error)


def _of_credential(proxy: ProxySummary, credential: Credential) -> Iterator[Trouble]:
    subject = proxy.type, proxy.mesh, proxy.name, proxy.zone
    if credential.ignored:
        message = "was registered without labels or tags that its token does not contain"
        yield trouble("tags-ignored", subject, message, ", ".join(credential.ignored))
    if credential.overruled:
        message = "was written by an operator, so the different one that its proxy sent is ignored"
        yield trouble("resource-ignored", subject, message)
    if credential.admits_zone:
        message = "has a token with the scope cp, with which it can get the keys of all meshes from Global"
        yield trouble("zone-token-on-proxy", subject, message, f"token id {credential.id}")
    if credential.binding == "none":
        message = "has an unbound token, with which it can claim the identity and traffic of other services"
        yield trouble("unbound-token", subject, message, f"token id {credential.id}")


def unreachable_external_services(reader: Reader) -> Iterator[Trouble]:
    """The MeshExternalServices that have no egress, and allow no direct connections."""
    for mesh in reader.list("Mesh"):
        for service in reader.list("MeshExternalService", mesh.name):
            if is_unreachable(reader, service):
                yield trouble("no-egress", (*service.key, service.zone), "is unreachable: it has no egress")


def unserved_inbounds(reader: Reader) -> Iterator[Trouble]:
    """The services without a MeshService, each once, and the instances to which theirs does not lead."""
    found: dict[Trouble, None] = {}
    for dataplane in reader.list("Dataplane"):
        for code, service, message in problems_of(reader, dataplane):
            found[trouble(code, ("Service", dataplane.mesh, service, dataplane.zone), message)] = None
    yield from found


def _of_service(service: ServiceSummary) -> Iterator[Trouble]:
    subject = "Service", service.mesh, service.name, service.zone
    if service.status == "offline":
        message = f"has no healthy endpoint: 0 of {len(service.proxies)} proxies are connected and ready"
        yield trouble("no-healthy-endpoint", subject, message)
    elif service.status == "empty":
        yield trouble("no-proxies", subject, "has no available proxy")


def _of_proxy(proxy: ProxySummary, now_s: float) -> Iterator[Trouble]:
    subject = proxy.type, proxy.mesh, proxy.name, proxy.zone
    if proxy.rejections:
        first, others = proxy.rejections[0], len(proxy.rejections) - 1
        what = f"{first.type.rpartition('.')[2]} {first.name}" + (f" and {others} more" if others else "")
        yield trouble("configuration-rejected", subject, f"rejects its configuration: {what}", first.message)
    if proxy.status == "offline":
        yield trouble("proxy-offline", subject, "is disconnected" if proxy.since else "has never connected")
    elif proxy.unready_ports and not proxy.rejections:
        ports = ", ".join(map(str, proxy.unready_ports))
        yield trouble("inbound-not-ready", subject, f"is not ready on port {ports}")
    if proxy.cache_error:
        yield trouble(
            "cache-not-written", subject, "has a runner that cannot write its cache", proxy.cache_error
        )
    if proxy.redirection_error:
        yield trouble("redirection-broken", subject, "has a broken redirection", proxy.redirection_error)
    if expires := proxy.certificate_expires:
        try:
            end_s, start_s = _seconds(expires), _seconds(proxy.certificate_issued or expires)
        except ValueError:  # the insights of other zones are not validated
            return
        if end_s <= now_s:
            yield trouble("certificate-expired", subject, f"has a certificate that expired at {expires}")
        elif end_s - now_s < (end_s - start_s) * LIFETIME_LEFT_MIN:
            message = f"has a certificate that expires at {expires} and was not renewed"
            yield trouble("certificate-expiring", subject, message)


def _seconds(time: str) -> float:
    return datetime.fromisoformat(time).timestamp()
