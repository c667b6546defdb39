"""The identity of a proxy: the MeshIdentity that selects it, and the resulting SPIFFE ID.

A SPIFFE ID is `spiffe://<trust domain><path>`, both rendered from templates.  An identity is used once its
status is ready: before, it has no certificates.
"""

import re
import secrets

from mesh.admission.host_identities import identity_service
from mesh.formats import go_templates
from mesh.formats.go_templates import TemplateError
from mesh.kinds.proxies.dataplane import DATAPLANE, Dataplane
from mesh.kinds.proxies.pods import KUBERNETES, SERVICE_ACCOUNT, workload_service
from mesh.kinds.security.meshidentity import MESH_IDENTITY, MeshIdentity, MeshIdentityStatus, is_trust_domain
from mesh.reader import Reader
from mesh.resource import ENV, SERVICE_TAG, WORKLOAD, ZONE_TAG, Resource

TRUST_DOMAIN = "{{ .Mesh }}.{{ .Zone }}.mesh.local"
PATH = "/workload/{{ .Workload }}"
POD_PATH = "/ns/{{ .Namespace }}/sa/{{ .ServiceAccount }}"
PATH_BY_SERVICE = "/service/{{ .Service }}"
PATH_BY_ACCOUNT = "{{ if .ServiceAccount }}" + POD_PATH + "{{ else }}" + PATH_BY_SERVICE + "{{ end }}"
"""The path of `raftmesh mesh init`: a pod is named by its ServiceAccount, and a host by its service.

A name that followed a pod's Services would change whenever one is added.
"""
# On a MeshTrust that Global maintains by itself: the zone whose CA it shares.
TRUSTED_ZONE = "raftmesh.io/trusted-zone"
# SPIFFE-ID.md, 2.2 and 2.3.
_PATH = re.compile(r"(/(?!\.\.?(/|$))[a-zA-Z0-9._-]+)+")
_OF_ACCOUNT = re.compile(r"spiffe://[^/]+/ns/(?P<namespace>[^/]+)/sa/(?P<account>[^/]+)")
ID_CHARS_MAX = 2048


def identity_for(reader: Reader, dataplane: Resource) -> Resource | None:
    """Return the first MeshIdentity that selects a proxy and is in use; without one, the first that has a provider."""
    identities = [
        identity for identity in identities_selecting(reader, dataplane) if identity.spec.provider is not None
    ]
    return next(filter(is_in_use, identities), identities[0] if identities else None)


def identities_selecting(reader: Reader, dataplane: Resource) -> list[Resource]:
    """Return the MeshIdentities that select a proxy: those with the most labels first, then by name."""
    identities = [
        identity
        for identity in MESH_IDENTITY.list(reader, dataplane.mesh)
        if (labels := selector_of(identity)) is not None
        and labels.items() <= dataplane.selectable_labels.items()
    ]
    return sorted(identities, key=identity_rank)


def identity_rank(identity: Resource[MeshIdentity]) -> tuple[int, str]:
    """Return the sort key of a MeshIdentity. Of those that select a proxy, the first takes precedence."""
    return -len(selector_of(identity) or ()), identity.name


def selector_of(identity: Resource[MeshIdentity]) -> dict[str, str] | None:
    """Return the labels that a proxy must have; None if the identity selects no proxy."""
    selector = identity.spec.selector.dataplane if identity.spec.selector else None
    return None if selector is None else dict(selector.match_labels or {})


def is_ready(identity: Resource[MeshIdentity, MeshIdentityStatus]) -> bool:
    """Return whether certificates of this identity can be issued."""
    conditions = identity.status.conditions if identity.status else ()
    return any(found.type == "Ready" and found.status == "True" for found in conditions)


def is_in_use(identity: Resource[MeshIdentity, MeshIdentityStatus]) -> bool:
    """Return whether an identity is or was ready. If its CA fails later, its proxies keep their certificates."""
    was_ready = identity.status is not None and bool(identity.status.trust_domain)
    return identity.spec.provider is not None and (was_ready or is_ready(identity))


def announced_ids(reader: Reader, dataplane: Resource, zone: str) -> tuple[str, ...]:
    """Return the sorted SPIFFE IDs that a proxy may present.

    A MeshIdentity without a provider only announces its ID, so that clients know it before the proxy switches to it.
    """
    ids = (
        identity
        for identity in identities_selecting(reader, dataplane)
        if identity.spec.provider is None or is_in_use(identity)
    )
    return tuple(sorted({valid_id(identity, dataplane, zone) for identity in ids} - {""}))


def trust_domain(identity: Resource[MeshIdentity, MeshIdentityStatus], zone: str) -> str:
    """Return the trust domain of a MeshIdentity. Raises TemplateError.

    Args:
        zone: The zone for the template if the identity has no zone label.
    """
    if identity.status is not None and identity.status.trust_domain:
        return identity.status.trust_domain
    template = identity.spec.spiffe_id.trust_domain if identity.spec.spiffe_id else None
    fields = {"Mesh": identity.mesh, "Zone": identity.zone or zone}
    domain = go_templates.parse(template or TRUST_DOMAIN).render(fields, identity.labels)
    if not is_trust_domain(domain):
        raise TemplateError(f"{domain[:300]!r} is not a trust domain; change spec.spiffeID.trustDomain")
    return domain


def new_cluster_domain(mesh: str) -> str:
    """Return a trust domain for a mesh of an unnamed cluster, which no other cluster and no zone has."""
    return f"{mesh}.{secrets.token_hex(4)}.cluster.mesh.local"


def is_cluster_domain(domain: str, mesh: str) -> bool:
    """Return whether a trust domain has the form of `new_cluster_domain`."""
    return re.fullmatch(rf"{re.escape(mesh)}\.[0-9a-f]{{8}}\.cluster\.mesh\.local", domain) is not None


def zone_of_domain(domain: str, mesh: str) -> str:
    """Return the zone in a trust domain of the default form, `MESH.ZONE.mesh.local`; "" for any other."""
    found = re.fullmatch(rf"{re.escape(mesh)}\.([^.]+)\.mesh\.local", domain)
    return found[1] if found else ""


def is_domain_of(domain: str, mesh: str) -> bool:
    """Return whether a trust domain is named after a mesh, so that it cannot be that of another one."""
    zone = zone_of_domain(domain, mesh)
    # Such a mesh could be named like the beginning of another one's domain in an unnamed cluster.
    is_ambiguous = zone == "cluster" and "." in mesh
    return (bool(zone) and not is_ambiguous) or is_cluster_domain(domain, mesh)


def shared_trust_name(domain: str, zone: str) -> str:
    """Return the name of the MeshTrust in which Global shares the CAs of a zone's own MeshIdentities."""
    return f"{domain}-of-{zone}"


def spiffe_id(identity: Resource[MeshIdentity], dataplane: Resource, zone: str) -> str:
    """Return the SPIFFE ID that an identity gives to a proxy. Raises TemplateError."""
    labels = dataplane.labels
    is_on_kubernetes = labels.get(ENV) == KUBERNETES and bool(dataplane.namespace)
    template = path_template(identity) or (POD_PATH if is_on_kubernetes else PATH)
    # In a zone without Kubernetes, a host could give itself the labels of an account, and so escape a denial.
    if template == PATH_BY_ACCOUNT and not is_on_kubernetes:
        template = PATH_BY_SERVICE
    fields = {
        "TrustDomain": trust_domain(identity, zone),
        "Mesh": dataplane.mesh,
        "Zone": dataplane.zone or zone,
        "Namespace": dataplane.namespace,
        "ServiceAccount": labels.get(SERVICE_ACCOUNT, ""),
        "Workload": labels.get(WORKLOAD, ""),
        "Service": identity_service(dataplane),
    }
    path = go_templates.parse(template).render(fields, labels)
    uri = f"spiffe://{fields['TrustDomain']}{path}"
    if len(uri) > ID_CHARS_MAX or not _PATH.fullmatch(path):
        lacks_label = WORKLOAD not in labels and ".Workload" in template
        remedy = f"give the Dataplane the label {WORKLOAD}" if lacks_label else "change spec.spiffeID.path"
        raise TemplateError(f"{path[:300]!r} is not the path of a SPIFFE ID; {remedy}")
    return uri


def valid_id(identity: Resource, dataplane: Resource, zone: str) -> str:
    """Return the SPIFFE ID that a MeshIdentity gives to a proxy; "" if its templates yield no valid ID."""
    try:
        return spiffe_id(identity, dataplane, zone)
    except TemplateError:
        return ""


def path_template(identity: Resource[MeshIdentity]) -> str:
    """Return the template for the path of a MeshIdentity's SPIFFE IDs; "" if it has the default."""
    return (identity.spec.spiffe_id.path if identity.spec.spiffe_id else None) or ""


def account_in(uri: str) -> str:
    """Return ACCOUNT.NAMESPACE for the SPIFFE ID of a ServiceAccount; "" for any other ID."""
    match = _OF_ACCOUNT.fullmatch(uri)
    return f"{match['account']}.{match['namespace']}" if match else ""


def services_of(dataplane: Resource[Dataplane]) -> tuple[str, ...]:
    """Return the names of a proxy in a certificate of `Mesh.mtls`: its services, sorted; without any, its workload."""
    return dataplane.spec.services or tuple({workload_service(dataplane.labels)} - {""})


def caller_name(dataplane: Resource[Dataplane]) -> str:
    """The name of a proxy in logs, spans and graphs of calls: its first service, else its workload, else its own."""
    first = next((tags.get(SERVICE_TAG) for tags in dataplane.spec.tag_sets), "")
    return first or workload_service(dataplane.labels) or dataplane.display_name


def zone_of_proxy(proxy: Resource) -> str:
    """The zone in which a Dataplane, ZoneIngress or ZoneEgress runs; "" if it names none, which means the local one."""
    if not DATAPLANE.owns(proxy):
        return str(proxy.spec.zone or proxy.zone)
    return next((str(tags[ZONE_TAG]) for tags in proxy.spec.tag_sets if tags.get(ZONE_TAG)), proxy.zone)
