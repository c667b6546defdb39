"""The service that gives its name to a host with several services: `.Service` in the path of a MeshIdentity.

The choice is made when the Dataplane is written, and is stored as a label. Without one, it is the first by name.
A Dataplane is deleted when its proxy stops, so a choice that a new registration would not repeat is also recorded for
the mesh (cp/proxies/lifecycle/host_identities.py).
"""

from collections.abc import Iterator
from dataclasses import replace

from mesh.errors import FieldError
from mesh.features import Feature
from mesh.kinds.proxies.dataplane import Dataplane
from mesh.kinds.proxies.pods import is_pod, workload_service
from mesh.kinds.security.meshidentity import MESH_IDENTITY
from mesh.reader import Reader
from mesh.records import HOST_IDENTITIES
from mesh.resource import IDENTITY_SERVICE, SERVICE_TAG, WORKLOAD, Resource


def identity_service(dataplane: Resource[Dataplane]) -> str:
    """Return the service after which a proxy is named; its workload if it has no service."""
    services, chosen = dataplane.spec.services, dataplane.labels.get(IDENTITY_SERVICE, "")
    return chosen if chosen in services else next(iter(services), workload_service(dataplane.labels))


def has_choice(dataplane: Resource[Dataplane]) -> bool:
    """Return whether a proxy is that of a host with several services."""
    return len(dataplane.spec.services) > 1 and not is_pod(dataplane)


def declared_services(dataplane: Resource[Dataplane]) -> list[str]:
    """Return a proxy's distinct services, in the order of its inbounds."""
    return list(dict.fromkeys(tags[SERVICE_TAG] for tags in dataplane.spec.tag_sets if tags.get(SERVICE_TAG)))


def host_entry(dataplane: Resource[Dataplane]) -> str:
    """Return the key of one host in HOST_IDENTITIES. The other keys are lists of services."""
    return f"Dataplane/{dataplane.name}"


def service_of_newcomer(reader: Reader, dataplane: Resource[Dataplane]) -> str:
    """Return the identity service that a host gets if its Dataplane is not stored, and has no label for that."""
    services = declared_services(dataplane)
    recorded = HOST_IDENTITIES.get(reader, dataplane.mesh) or {}
    if (own := recorded.get(host_entry(dataplane), "")) in services:
        return own
    # The longest entry is the closest match.
    for names in sorted(recorded, key=len, reverse=True):
        known = names.split()
        if [service for service in services if service in known] == known:
            return recorded[names]
    if (workload := dataplane.labels.get(WORKLOAD, "")) in services:
        return workload
    return next(
        (service for service in services if f"{dataplane.name}-".startswith(f"{service}-")), services[0]
    )


def with_identity_service(
    reader: Reader, dataplane: Resource[Dataplane], previous: Resource | None, *, is_registration: bool
) -> Resource:
    """Return a Dataplane that is being written, with the label that keeps or chooses its identity if it needs one."""
    if IDENTITY_SERVICE in dataplane.labels or not has_choice(dataplane):
        return dataplane
    if not Feature.HOST_IDENTITIES.is_enabled(reader):
        return dataplane
    chosen = identity_service(previous) if previous is not None else ""
    is_labelled = previous is not None and IDENTITY_SERVICE in previous.labels
    # A user's document keeps Kuma's labels where the choice has no effect, or is the same without a label.
    is_needed = chosen != identity_service(dataplane) and _is_used(reader, dataplane.mesh)
    if not (is_registration or is_labelled or is_needed):
        return dataplane
    if chosen not in dataplane.spec.services:
        chosen = service_of_newcomer(reader, dataplane)
    return replace(dataplane, labels={**dataplane.labels, IDENTITY_SERVICE: chosen})


def label_errors(reader: Reader | None, dataplane: Resource[Dataplane]) -> Iterator[FieldError]:
    """Yield an error if a document chooses its identity service, but that would have no effect."""
    chosen, field = dataplane.labels.get(IDENTITY_SERVICE), f'labels["{IDENTITY_SERVICE}"]'
    if chosen is None:
        return
    if chosen not in dataplane.spec.services:
        yield FieldError(
            field, "must be the kuma.io/service of one of the inbounds; correct it, or remove it"
        )
    elif reader is not None and (refusal := Feature.HOST_IDENTITIES.refusal(reader)):
        yield FieldError(field, refusal)


def _is_used(reader: Reader, mesh: str) -> bool:
    templates = (identity.spec.spiffe_id for identity in MESH_IDENTITY.list(reader, mesh))
    return any(".Service" in (template.path or "") for template in templates if template)
