"""Which proxies a token admits: a pure function of its claims and the proxy's resource.

| token | admits |
|---|---|
| of a mesh (`/tokens/dataplane`) | its Dataplanes: sidecars, gateways, and zone proxies with `networking.listeners` |
| of a zone (`/tokens/zone`) | ZoneIngress and ZoneEgress of that zone, as its scope says |

An empty claim allows any value here; proxy_binding.py limits that. A claim that is not empty admits only proxies
that have what it names: a token for one service does not admit a zone proxy, which belongs to no service and receives
the keys of external services.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from cp.auth.tokens import InvalidToken
from mesh.kinds.proxies.dataplane import Dataplane
from mesh.kinds.security.meshidentity import MESH_IDENTITY
from mesh.proxies.identity import PATH
from mesh.proxies.types import SIDECAR, TYPE_OF_KIND
from mesh.reader import Reader
from mesh.resource import ORIGIN, SERVICE_TAG, WORKLOAD, Resource

Claims = Mapping[str, Any]
IN_ZONE = "InZone"  # the claim `Zone` marks a zone token
GATEWAY = "gateway"  # a type that Kuma's tokens do not have


def check_names(claims: Claims, mesh: str, name: str) -> None:
    """Check that a token of a mesh admits a Dataplane of that name. Raises InvalidToken."""
    _equal("proxy name from requestor", name, claims.get("Name"))
    _equal("proxy mesh from requestor", mesh, claims.get("Mesh"))


def check_zone(claims: Claims, zone: str) -> None:
    """Check that a token of a mesh admits proxies in a zone. Raises InvalidToken."""
    _equal("zone of this control plane", zone, claims.get(IN_ZONE))


def check_dataplane(claims: Claims, dataplane: Resource[Dataplane]) -> None:
    """Check that a token of a mesh admits a proxy with this Dataplane. Raises InvalidToken."""
    wanted = claims.get("Type") or SIDECAR
    types = types_of(dataplane)
    is_gateway = dataplane.spec.is_builtin_gateway or dataplane.spec.is_delegated_gateway
    if wanted != SIDECAR and types != {wanted} and not (wanted == GATEWAY and is_gateway):
        listed_types = " and ".join(sorted(types))
        raise InvalidToken(
            f"the token admits proxies of type {str(wanted)!r}; this proxy is of type {listed_types}"
        )
    tags = claims.get("Tags") or {}
    # Any proxy can set a workload label, also an egress; so the token must name the proxy or its type.
    for_sidecars = tags or (claims.get("Workload") and not claims.get("Name") and wanted == SIDECAR)
    if for_sidecars and types != {SIDECAR}:
        raise InvalidToken(
            "a token that is limited by tags or a workload does not admit a zone proxy; "
            "generate a token for the proxy's name, without tags"
        )
    _check_tags(dataplane, tags)
    _equal("workload of the proxy", dataplane.labels.get(WORKLOAD, ""), claims.get("Workload"))
    _check_service_of_workload(claims, dataplane)


def _check_service_of_workload(claims: Claims, dataplane: Resource) -> None:
    """Check that a token for a workload that names no services admits only the service of that name."""
    named, workload = claims.get("Tags") or {}, dataplane.labels.get(WORKLOAD, "")
    if SERVICE_TAG in named or not (claims.get("Workload") or (workload and WORKLOAD in named)):
        return
    for service in (tags.get(SERVICE_TAG, workload) for tags in _tag_sets(dataplane)):
        if service != workload:
            raise InvalidToken(
                f"the token for the workload {workload!r} admits no service other than {workload!r}; generate a token "
                f"with --tag {SERVICE_TAG}={service} as well"
            )


def check_workload(claims: Claims, dataplane: Resource, reader: Reader) -> None:
    """Check that a token for certain services gives no SPIFFE ID of another workload. Raises InvalidToken.

    The proxy chooses its own labels. Call `check_dataplane` first.
    """
    tags, workload = claims.get("Tags") or {}, dataplane.labels.get(WORKLOAD)
    if (
        SERVICE_TAG not in tags
        or WORKLOAD in tags
        or claims.get("Workload")
        or workload in (None, *tags[SERVICE_TAG])
    ):
        return
    # Also those that do not select it: its document lacks the labels that the control plane adds.
    for identity in MESH_IDENTITY.list(reader, dataplane.mesh):
        path = (identity.spec.spiffe_id and identity.spec.spiffe_id.path) or PATH
        if ".Workload" in path or WORKLOAD in path:
            raise InvalidToken(
                f"the label {WORKLOAD} determines SPIFFE IDs in this mesh, and {workload!r} is not one of the token's "
                f"services; generate a token with --workload {workload}"
            )


def check_origin(sent: Resource) -> None:
    """Check that a proxy does not pass for a copy from Global, whose zone and other labels a write would not check.
    Raises InvalidToken."""
    if sent.origin == "global":
        raise InvalidToken(f"the label {ORIGIN} is 'global'; remove it: a proxy belongs to its zone")


def check_scope(claims: Claims, kind: str, zone: str) -> None:
    """Check that a token of a zone admits a proxy of that kind in `zone`. Raises InvalidToken."""
    wanted, scope = TYPE_OF_KIND[kind], claims.get("Scope")
    if not isinstance(scope, list) or wanted not in scope:
        raise InvalidToken(f"the token's scope is {scope!r}; it must contain {wanted!r}")
    _equal("zone of this control plane", zone, claims.get("Zone"))


def check_zone_proxy(zone: str, proxy: Resource) -> None:
    """Check that a ZoneIngress or ZoneEgress belongs to `zone`. Raises InvalidToken.

    One that was written here may still have the zone's previous name.
    """
    written_here = proxy.version > 0 and proxy.origin != "global"
    if proxy.spec.zone not in ("", zone) and not written_here:
        raise InvalidToken(
            f"{proxy.kind} {proxy.name!r} belongs to zone {proxy.spec.zone!r}; this control plane's zone is {zone!r}"
        )


def _equal(what: str, asked: str, claim: Any) -> None:
    if claim and claim != asked:
        raise InvalidToken(f"{what}: {asked} is different than in token: {claim}")


def types_of(dataplane: Resource[Dataplane]) -> set[str]:
    """Return the types of a Dataplane's proxy: sidecar (or gateway), ingress, egress, or several."""
    networking = dataplane.spec.networking
    if networking is None:
        return {SIDECAR}
    types = {TYPE_OF_KIND.get(listener.type or "", SIDECAR) for listener in networking.listeners}
    return types | ({SIDECAR} if networking.inbound or networking.gateway or not types else set())


def _check_tags(dataplane: Resource, allowed: Any) -> None:
    """Check that each tag set of the proxy has each tag of the token, with an allowed value."""
    if not isinstance(allowed, Mapping):
        raise InvalidToken("the token's claim Tags must be an object")
    # Labels count as well: a proxy may have no tags. The service is never taken from a label.
    labels = {name: value for name, value in dataplane.labels.items() if name != SERVICE_TAG}
    for tags in _tag_sets(dataplane):
        for tag, values in allowed.items():
            present = {each[tag] for each in (tags, labels) if tag in each}
            if not present:
                raise InvalidToken(f"dataplane has no tag {tag!r} required by the token")
            for value in present.difference(values):
                listed = " ".join(map(str, values))
                raise InvalidToken(
                    f"dataplane contains tag {tag!r} with value {value!r} which is not allowed with this "
                    f"token. Allowed values in token are [{listed}]"
                )


def _tag_sets(dataplane: Resource[Dataplane]) -> list[Mapping[str, str]]:
    """The tags of the gateway, or of each inbound; also of ignored inbounds, which may be served later."""
    networking = dataplane.spec.networking
    if networking is None:
        return [{}]
    if networking.gateway is not None:
        return [networking.gateway.tags or {}]
    return [inbound.tags or {} for inbound in networking.inbound] or [{}]
