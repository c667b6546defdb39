"""What a proxy may be beyond Kuma's claims (proxy_claims.py), by the claim `Binding` of its token: docs/adr/0058.

| `Binding` | the proxy registers |
|---|---|
| `dataplane` | exactly the types, labels and tags in the claim `Dataplane` |
| `claims` | the services, type, labels and tags that Kuma's claims name; other labels and tags are left out |
| `none`, or no such claim | whatever Kuma's claims do not forbid |

Pure functions. Their checks raise InvalidToken.
"""

from __future__ import annotations

import re
from typing import Any, cast, get_args

import msgspec

from cp.auth.proxy_claims import GATEWAY, Claims, check_dataplane, check_workload, types_of
from cp.auth.tokens import InvalidToken, dataplane_claims
from mesh.kinds.proxies.dataplane import Dataplane
from mesh.kinds.services.meshservice import MESH_SERVICE
from mesh.proxies import identity
from mesh.proxies.credential import Binding
from mesh.proxies.local_addresses import local_addresses
from mesh.proxies.self_registration import Pair, claimed_labels
from mesh.proxies.types import SIDECAR, ZONE_PROXY_TYPES
from mesh.reader import NoResources, Reader
from mesh.resource import DISPLAY_NAME, SERVICE_TAG, WORKLOAD, Resource

_REMEDY = "generate a token with `raftmesh generate dataplane-token -f FILE`"
_DELEGATED = "delegated-gateway"
_NUMBER = re.compile(r"-[0-9]+$")


class Description(msgspec.Struct, frozen=True, omit_defaults=True):
    """The claim `Dataplane`. tags: each different set of tags, sorted. local: it may have a local address."""

    types: tuple[str, ...]
    labels: dict[str, str] = {}
    tags: tuple[dict[str, str], ...] = ()
    local: bool = False

    @property
    def services(self) -> set[str]:
        services = {tags[SERVICE_TAG] for tags in self.tags if SERVICE_TAG in tags}
        return services or {self.labels.get(WORKLOAD, "")} - {""}

    @property
    def pairs(self) -> set[Pair]:
        return {pair for each in (self.labels, *self.tags) for pair in each.items()}


def describe(dataplane: Resource[Dataplane], reader: Reader) -> Description:
    """Return what decides who the proxy of a Dataplane is."""
    claimed = dict(claimed_labels(dataplane))
    labels = claimed.pop("labels", {})
    tag_sets = sorted({tuple(sorted(tags.items())) for tags in claimed.values() if tags})
    types = types_of(dataplane)
    if dataplane.spec.is_builtin_gateway or dataplane.spec.is_delegated_gateway:
        types = types - {SIDECAR} | {GATEWAY if dataplane.spec.is_builtin_gateway else _DELEGATED}
    is_local = any(local_addresses(reader, dataplane))
    return Description(tuple(sorted(types)), labels, tuple(map(dict, tag_sets)), is_local)


# --- issuing ------------------------------------------------------------------------------


def bound_claims(dataplane: Resource[Dataplane], *, any_name: bool = False) -> dict[str, Any]:
    """The claims of a token for this Dataplane. Kuma's claims say as much of it as they can, for zones of Kuma."""
    own = describe(dataplane, NoResources())
    kind = own.types[0] if len(own.types) == 1 and own.types[0] in ZONE_PROXY_TYPES else SIDECAR
    tags = {SERVICE_TAG: sorted(own.services)} if dataplane.spec.services else {}
    name, workload = "" if any_name else dataplane.name, own.labels.get(WORKLOAD, "")
    claims = dataplane_claims(name, dataplane.mesh, tags, kind, workload)
    return claims | {"Binding": "dataplane", "Dataplane": msgspec.to_builtins(own)}


def names_something(claims: Claims) -> bool:
    """Return whether Kuma's claims limit a token to some of the proxies of its mesh."""
    return any(map(claims.get, ("Name", "Tags", "Workload"))) or claims.get("Type") not in (None, "", SIDECAR)


def services_of(claims: Claims) -> set[str]:
    """Return the services that a new token admits."""
    return _description(claims).services if claims["Binding"] == "dataplane" else _services(claims)


def grants(claims: Claims) -> dict[str, list[str]] | None:
    """Return the values of labels and tags that a new token gives to a sidecar; None if it gives more than that."""
    if claims["Binding"] == "dataplane":
        own = _description(claims)
        types, pairs, services = set(own.types), own.pairs, own.services
    else:
        types, pairs, services = {claims["Type"]}, _named_pairs(claims), _services(claims)
    pairs |= {(SERVICE_TAG, service) for service in services}
    if claims["Binding"] == "none" or types != {SIDECAR}:
        return None
    return {name: sorted(value for key, value in pairs if key == name) for name, _ in pairs}


# --- admitting ----------------------------------------------------------------------------


def binding_of(claims: Claims, setting: str) -> Binding:
    """Return the binding that applies to a token. setting: `dpServer.authn.dpProxy.tokenBinding`."""
    binding = claims.get("Binding", "none")
    if binding not in get_args(Binding):
        raise InvalidToken(
            f"the token's claim Binding is unknown: {binding!r:.40}; upgrade the control plane"
        )
    if binding == "dataplane" or setting == "newTokens":
        return cast(Binding, binding)
    return "claims" if setting == "allTokens" else "none"


def check_own(claims: Claims, binding: Binding, dataplane: Resource, reader: Reader) -> set[Pair]:
    """Check a Dataplane that the proxy registers. Returns the labels and tags that must be left out of it."""
    # If all inbounds with a service are ignored, the workload stands for it.
    served = set(identity.services_of(dataplane))
    if binding == "dataplane":
        _check_equal(_description(claims), describe(dataplane, reader))
        _check_services(served, _description(claims).services)
        return set()
    _check_claims(claims, binding, dataplane, reader)
    if binding == "none":
        return set()
    own, services = describe(dataplane, reader), _services(claims)
    kind = claims.get("Type") or SIDECAR
    if {GATEWAY if each == _DELEGATED else each for each in own.types} != {kind}:
        raise InvalidToken(f"the token does not admit a proxy of type {' and '.join(own.types)}; {_REMEDY}")
    _check_services(own.services | served, services)
    implied = {(key, service) for service in services for key in (SERVICE_TAG, WORKLOAD)}
    return own.pairs - _named_pairs(claims) - implied - {(DISPLAY_NAME, dataplane.name)}


def check_stored(
    claims: Claims, binding: Binding, stored: Resource, reader: Reader, *, by_operator: bool
) -> None:
    """Check that the proxy may be the Dataplane that an operator wrote, or may replace the one that a proxy did."""
    is_named = bool(claims.get("Name"))
    if binding != "dataplane":
        _check_claims(claims, binding, stored, reader)
        if binding == "claims" and not by_operator and not is_named:
            check_own(claims, binding, stored, reader)
        return
    bound, actual = _description(claims), describe(stored, reader)
    if by_operator and not is_named:
        _check_equal(msgspec.structs.replace(bound, local=True), actual)
    if not set(actual.types) <= set(bound.types):
        raise InvalidToken(f"the stored Dataplane is of type {' and '.join(actual.types)}; {_REMEDY}")
    _check_services(actual.services, bound.services)
    # Without a service, only labels and tags tell whose it is. A name does if an administrator chose it, which is
    # certain only for a token without a service.
    is_unknown = not actual.services and (bound.services or not is_named)
    is_covered = actual.pairs <= bound.pairs and bool(actual.pairs) == bool(bound.pairs)
    if is_unknown and not is_covered:
        raise InvalidToken(
            f"the stored Dataplane {stored.name!r} has no service, and its labels or tags differ from the token's; "
            "choose another name, or remove that proxy"
        )


def check_new(claims: Claims, binding: Binding, sent: Resource, left_out: set[Pair], reader: Reader) -> None:
    """Check a Dataplane that is not stored yet against the selectors of its mesh.

    What is left out never counts. But if something selects by it, the proxy would start without the policies that
    its operator expects. And a token without a name must not take one that means another proxy.
    """
    for key, value in sorted(left_out):
        for wanted in (value, "*"):
            for kind, _, name in reader.lookup("by_selected", sent.mesh, key, wanted):
                raise InvalidToken(
                    f"{kind} {name!r} selects proxies by {key}={value}, which the token does not contain; "
                    f"{_REMEDY}, or with --tag {key}={value}"
                )
    if binding == "none" or claims.get("Name"):
        return
    services = _description(claims).services if binding == "dataplane" else _services(claims)
    if is_foreign_name(reader, sent.mesh, sent.name, services):
        raise InvalidToken(
            f"the name {sent.name!r} belongs to another service, or a resource selects it; "
            "choose another name, or generate a token for this one"
        )


def is_foreign_name(reader: Reader, mesh: str, name: str, services: set[str]) -> bool:
    """Whether the name of a proxy says none of these services, but says another one or is selected by a resource."""
    said = _services_in(name)
    is_of_other = any(
        reader.lookup("dataplane_by_service", mesh, each) or MESH_SERVICE.get(reader, mesh, each)
        for each in said
    )
    return not said & services and bool(is_of_other or reader.lookup("by_selected", mesh, DISPLAY_NAME, name))


def _check_claims(claims: Claims, binding: Binding, dataplane: Resource, reader: Reader) -> None:
    if binding == "claims" and not names_something(claims):
        raise InvalidToken(f"the token names no proxy, service or workload; {_REMEDY}, or with --unbound")
    check_dataplane(claims, dataplane)
    check_workload(claims, dataplane, reader)


def _check_equal(bound: Description, actual: Description) -> None:
    for field in ("types", "labels", "tags"):
        if getattr(bound, field) != getattr(actual, field):
            has, wanted = (msgspec.json.encode(getattr(each, field)).decode() for each in (actual, bound))
            raise InvalidToken(
                f"the Dataplane has the {field} {has:.300}, and the token is for {wanted:.300}; {_REMEDY}"
            )
    if actual.local and not bound.local:
        raise InvalidToken(
            f"the Dataplane has a local address, but the token's Dataplane does not; {_REMEDY}"
        )


def _check_services(services: set[str], allowed: set[str]) -> None:
    if foreign := services - allowed:
        only = f"only {', '.join(sorted(allowed))}" if allowed else "no service"
        raise InvalidToken(f"the token admits {only}, not the service {min(foreign)!r:.260}; {_REMEDY}")


def _description(claims: Claims) -> Description:
    try:
        return msgspec.convert(claims.get("Dataplane"), Description)
    except msgspec.ValidationError as error:
        raise InvalidToken(f"the token's claim Dataplane is not valid: {error}") from None


def _named_pairs(claims: Claims) -> set[Pair]:
    pairs = {(key, value) for key, values in (claims.get("Tags") or {}).items() for value in values}
    return pairs | {(WORKLOAD, claims["Workload"])} if claims.get("Workload") else pairs


def _services(claims: Claims) -> set[str]:
    """The services in Kuma's claims: those in its tags, else its workloads, else those in its name."""
    pairs = _named_pairs(claims)
    named = ({value for key, value in pairs if key == wanted} for wanted in (SERVICE_TAG, WORKLOAD))
    return next(filter(None, named), None) or _services_in(claims.get("Name") or "")


def _services_in(name: str) -> set[str]:
    """`backend-1` is an instance of `backend`. `backend-admin` is not."""
    return {name, _NUMBER.sub("", name)} - {""}
