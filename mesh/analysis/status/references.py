"""Find the unresolved references in a policy, route or gateway, and suggest the names that were probably meant."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import cached_property
from typing import Any, Literal, NamedTuple

from mesh.analysis.status.population import backend_refs, backends_of
from mesh.documents.ownership import SOURCE_KIND
from mesh.errors import closest
from mesh.kinds.mesh import MESH
from mesh.kinds.policy_checks import UNRESOLVED_BACKEND
from mesh.kinds.security.rollout import rollout_of
from mesh.kinds.services.service_key import ServiceKey
from mesh.naming import domain_prefix, service_id
from mesh.policy.inspection import telemetry_backends
from mesh.policy.matching.destination import REAL_KINDS, Destination, describe_ref, may_be_tag, resolve
from mesh.policy.matching.proxy import has_tags, item_of
from mesh.policy.matching.targetref import find_route, is_referenced
from mesh.policy.merging.subset import subset_of
from mesh.policy.producers import out_of_namespace
from mesh.policy.values import Item, TargetRef, elements, target_of
from mesh.proxies.callers import services_behind_role
from mesh.proxies.coverage import has_mesh_ca
from mesh.proxies.external_access import stand_in
from mesh.proxies.identity import (
    account_in,
    identities_selecting,
    services_of,
    valid_id,
    zone_of_domain,
    zone_of_proxy,
)
from mesh.proxies.selection import dataplanes_of
from mesh.proxies.types import EGRESS_SERVICE
from mesh.reader import Reader
from mesh.records import OUTSIDE_BACKEND, SERVICE_DETAILS
from mesh.records.outside_backends import record_name
from mesh.registry import ROUTE_KINDS
from mesh.resource import DISPLAY_NAME, ORIGIN, SERVICE_TAG, Resource
from mesh.wording import pairs_of, some_of
from mesh.work import spend

type Role = Literal["target", "backend", "caller", "denied"]
_IDS_SHOWN = 3


class Missing(NamedTuple):
    """An unresolved reference.

    Attributes:
        path: The field that contains the reference.
        what: The description for messages, such as "service 'web', which does not exist".
        name: The name or value that was not found.
        similar: An existing name that was probably meant, or "".
        hint: Advice for when no name is similar, such as a list of the existing ports.
        role: Whether it refers to a policy's target, a backend or certificate, a client, or a denied client.
    """

    path: str
    what: str
    name: str
    similar: str = ""
    hint: str = ""
    role: Role = "target"


class References:
    """Checks references against the services, proxies, Secrets and SPIFFE IDs that exist in one mesh.

    Args:
        zone: The control plane's zone, or "" on Global.
    """

    def __init__(self, reader: Reader, mesh: str, zone: str) -> None:
        self._reader, self._mesh, self._zone = reader, mesh, zone

    def missing(self, stored: Resource) -> Iterator[Missing]:
        """Yield the unresolved references in a policy's `to`, `from` and `rules`, or in a MeshGateway's listeners."""
        item = item_of(stored)
        if stored.kind == "MeshGateway":
            # A zone does not send its Secrets to Global.
            if self._zone or stored.origin != "zone":
                yield from self._certificates(item)
            return
        for at, entry in enumerate(elements(item, "to")):
            yield from self._destination(item, entry["targetRef"], f"spec.to[{at}].targetRef")
        for path, ref in backend_refs(item) if stored.kind in ROUTE_KINDS else ():
            yield from (unresolved._replace(role="backend") for unresolved in self._backend(item, ref, path))
        for at, entry in enumerate(elements(item, "from")):
            role: Role = "denied" if (entry.get("default") or {}).get("action") == "Deny" else "caller"
            missing = self._client(item, entry.get("targetRef") or {}, f"spec.from[{at}].targetRef")
            yield from (unresolved._replace(role=role) for unresolved in missing)
        yield from self._identities(item)
        if stored.kind in telemetry_backends.POLICIES:
            yield from self._collectors(stored)

    def _collectors(self, policy: Resource) -> Iterator[Missing]:
        backends = self._reader.list(telemetry_backends.BACKEND, self._mesh)
        known = [backend.selectable_labels for backend in backends]
        for labels in dict.fromkeys(telemetry_backends.references(policy)):
            if not any(labels <= frozenset(own.items()) for own in known):
                wanted = dict(sorted(labels))
                what = f"the labels {pairs_of(wanted)}, which no {telemetry_backends.BACKEND} has"
                yield _unmatched("openTelemetry.backendRef", what, wanted, known)

    def target(self, stored: Resource) -> Missing | None:
        """Return the unresolved reference in a policy's top-level targetRef or a MeshGateway's selectors, or None."""
        item = item_of(stored)
        if stored.kind == "MeshGateway":
            selectors = (selector.get("match") or {} for selector in item.spec.get("selectors") or ())
            return next(
                (unresolved for tags in selectors for unresolved in self._tagged(tags, "selectors[].match")),
                None,
            )
        ref, path = target_of(item), "spec.targetRef"
        kind, name = ref["kind"], ref.get("name") or ""
        if kind == "MeshGateway":
            gateways = (item_of(gateway).meta for gateway in self._reader.list(kind, self._mesh))
            exists = any(is_referenced(item.meta, name, meta) for meta in gateways)
        elif kind == "MeshHTTPRoute":
            exists = find_route(self._reader, item.meta, name) is not None
        elif kind == "Dataplane" and name:
            exists = bool(self._reader.lookup("by_display_name", kind, self._mesh, name))
        elif kind == "Dataplane":
            pairs = (ref.get("labels") or {}).items()
            exists = all(self._reader.lookup("by_label", kind, self._mesh, *pair) for pair in pairs)
        else:
            return next(self._tagged(_tags_of(ref), path), None)
        return None if exists else self._absent(ref, path)

    # --- destinations ---

    def _destination(self, policy: Item, ref: TargetRef, path: str) -> Iterator[Missing]:
        if ref["kind"] not in REAL_KINDS:
            return
        if not self._zone and ORIGIN in (labels := ref.get("labels") or {}):  # it differs in the zones
            ref = {**ref, "labels": {key: value for key, value in labels.items() if key != ORIGIN}}
            if not ref["labels"]:
                return
        if resolved := resolve(self._reader, policy.meta, {**ref, "sectionName": ""}):
            yield from self._port(ref, resolved, ref.get("sectionName"), path)
        elif not (ref["kind"] == "MeshService" and ref.get("name") and self._has_tags(_tags_of(ref))):
            yield from () if self._is_pending(ref) else [self._absent(ref, path)]

    def _backend(self, route: Item, ref: TargetRef, path: str) -> Iterator[Missing]:
        if ref["kind"] == "MeshServiceSubset" or (
            may_be_tag(ref) and self._has_tags({SERVICE_TAG: ref.get("name") or ""})
        ):
            yield from self._tagged(_tags_of(ref), path)
        elif ref["kind"] not in REAL_KINDS or self._needs_no_resource(route, ref):
            return
        elif not (resolved := backends_of(self._reader, route, ref)):
            candidates = (service.labels for service in self._reader.list(ref["kind"], self._mesh))
            if reason := out_of_namespace(route.meta, ref, candidates):
                yield Missing(path, f"{describe_ref(ref)}, which it may not select", "", hint=reason)
            elif not self._is_pending(ref):
                yield self._absent(ref, path)
        elif missing := list(self._port(ref, resolved, ref.get("sectionName") or ref.get("port"), path)):
            yield from missing
        elif all(map(self._is_empty, resolved)):
            yield Missing(path, f"{describe_ref(ref)}, which has no instances", resolved[0].meta.display_name)

    def _needs_no_resource(self, route: Item, ref: TargetRef) -> bool:
        """Return whether a backend of the Gateway API is outside the mesh, or stands for one that cannot be used.

        The Kubernetes object is then reported, with the name that its author wrote.
        """
        source = route.meta.labels.get(SOURCE_KIND, "")
        is_of_gateway_api = source not in ("", *ROUTE_KINDS)
        if source == "Gateway" or (is_of_gateway_api and ref.get("name") == UNRESOLVED_BACKEND):
            return True
        is_at_gateway = target_of(route)["kind"] == "MeshGateway"
        return is_at_gateway and OUTSIDE_BACKEND.get(self._reader, record_name(ref)) is not None

    def _is_pending(self, ref: TargetRef) -> bool:
        """Return whether a reference names a MeshService that is about to be generated from existing Dataplanes."""
        name = ref.get("name") or (ref.get("labels") or {}).get(DISPLAY_NAME, "")
        reader, mesh = self._reader, MESH.get(self._reader, "", self._mesh)
        if ref["kind"] != "MeshService" or mesh is None or mesh.spec.mesh_services_mode == "Disabled":
            return False
        if ServiceKey.from_reference(self._mesh, ref, "").namespace:
            return False  # only the services of machines are generated from Dataplanes
        is_served = any(
            reader.lookup(index, self._mesh, name) for index in ("dataplane_by_service", "dataplane_by_role")
        )
        return is_served and not ServiceKey(self._mesh, "", "", name).mesh_services(reader)

    def _is_empty(self, destination: Destination) -> bool:
        """Return whether a destination is a MeshService of this zone with no Dataplane and no other pod."""
        service = self._reader.get(*destination.meta.key)
        if (
            service is None
            or service.kind != "MeshService"
            or not self._zone
            or destination.meta.is_of_other_zone
        ):
            return False
        if dataplanes_of(self._reader, service):
            return False
        details = SERVICE_DETAILS.get(self._reader, service.name)
        return details is None or details.mesh != service.mesh or not details.unmeshed

    def _port(self, ref: TargetRef, resolved: list[Destination], port: Any, path: str) -> Iterator[Missing]:
        specs = (item_of(service).spec for one in resolved if (service := self._reader.get(*one.meta.key)))
        ports = [entry for spec in specs for entry in spec.get("ports") or filter(None, [spec.get("match")])]
        known = sorted(
            {str(value) for entry in ports for value in (entry.get("port"), entry.get("name")) if value}
        )
        if port and known and str(port) not in known:
            what = f"port {port} of {describe_ref(ref)}, which does not exist"
            yield Missing(path, what, str(port), hint=f"its ports are {', '.join(known[:10])}")

    def _absent(self, ref: TargetRef, path: str) -> Missing:
        kind, name, labels = ref["kind"], ref.get("name") or "", ref.get("labels")
        resources, what = self._reader.list(kind, self._mesh), f"{describe_ref(ref)}, which does not exist"
        spend(len(resources))
        if labels:
            return _unmatched(path, what, labels, [{**resource.labels} for resource in resources])
        if zones := sorted({resource.zone for resource in resources if resource.display_name == name} - {""}):
            hint = f"one of that name is in zone {', '.join(zones)}; select it with labels"
            return Missing(path, f"{what} here", name, hint=hint)
        names = {resource.display_name for resource in resources}
        if kind == "MeshService":
            names |= {tags.get(SERVICE_TAG, "") for tags in self._tag_sets}
        return Missing(path, what, name, _similar(name, names))

    def _certificates(self, gateway: Item) -> Iterator[Missing]:
        for at, listener in enumerate((gateway.spec.get("conf") or {}).get("listeners") or ()):
            for source in (listener.get("tls") or {}).get("certificates") or ():
                if (name := source.get("secret")) and self._reader.get("Secret", self._mesh, name) is None:
                    what = f"Secret {name!r}, which does not exist"
                    yield Missing(f"conf.listeners[{at}].tls.certificates", what, name, role="backend")

    # --- tags ---

    def _client(self, policy: Item, ref: TargetRef, path: str) -> Iterator[Missing]:
        if ref.get("labels"):
            yield from self._destination(policy, ref, path)
        elif ref and not self._may_be_remote(tags := _tags_of(ref)):
            yield from self._tagged(tags, path)

    def _may_be_remote(self, tags: Mapping[str, str]) -> bool:
        """Return whether a client with these tags may run in another zone, judging by that zone's MeshServices."""
        tag = tags.get(SERVICE_TAG)
        if tag is None:
            return bool(self._remote_services)
        client = ServiceKey.from_tag(self._mesh, tag)
        return any(
            client.includes(ServiceKey.from_resource(service))
            or any(identity.value == tag for identity in service.spec.identities or ())
            for service in self._remote_services
        )

    def _tagged(self, tags: Mapping[str, str], path: str) -> Iterator[Missing]:
        if self._has_tags(tags):
            return
        service, others = tags.get(SERVICE_TAG), {key: tags[key] for key in tags if key != SERVICE_TAG}
        own = [tag_set for tag_set in self._tag_sets if service in (None, tag_set.get(SERVICE_TAG))]
        if service and not own and (behind := services_behind_role(self._reader, self._mesh, service)):
            hint = f"name the service of its instances, {some_of(behind)}"
            yield Missing(
                path, f"the role {service!r}, which is only a destination of calls", service, hint=hint
            )
        elif service is not None and not own:
            names = {tag_set.get(SERVICE_TAG, "") for tag_set in self._tag_sets}
            yield Missing(
                path, f"service {service!r}, which does not exist", service, _similar(service, names)
            )
        elif service is None:
            yield _unmatched(path, f"the tags {pairs_of(tags)}, which no proxy has", tags, own)
        else:
            what = f"the subset {pairs_of(others)} of service {service!r}, which has no instances"
            yield _unmatched(path, what, others, own)

    def _has_tags(self, tags: Mapping[str, str]) -> bool:
        """Return whether a proxy in any zone has these tags, or an external service has their service tag."""
        if service := tags.get(SERVICE_TAG):
            keys = self._reader.lookup("dataplane_by_service", self._mesh, service)
            dataplanes = (stored for key in keys if (stored := self._reader.get(*key)) is not None)
            if any(has_tags(tags, own) for dataplane in dataplanes for own in dataplane.spec.tag_sets):
                return True
            if stand_in(self._reader, self._mesh, self._zone, service):
                return True
        if tags:
            spend(len(self._tag_sets))
        return not tags or any(has_tags(tags, own) for own in self._tag_sets)

    @cached_property
    def _tag_sets(self) -> list[Mapping[str, str]]:
        """The distinct tags of inbounds and gateways: here, behind ingresses, and at the gateways of other meshes."""
        reader, mesh = self._reader, self._mesh
        sets = [tags for dataplane in reader.list("Dataplane", mesh) for tags in dataplane.spec.tag_sets]
        for ingress in reader.list("ZoneIngress"):
            if zone_of_proxy(ingress) not in ("", self._zone):
                sets += [
                    service.tags or {} for service in ingress.spec.available_services if service.mesh == mesh
                ]
        for gateway in reader.list("MeshGateway"):
            listeners = gateway.spec.conf.listeners if gateway.spec.conf else ()
            if gateway.mesh != mesh and any(listener.cross_mesh for listener in listeners):
                sets += [selector.match or {} for selector in gateway.spec.selectors]
        return list({tuple(tags.items()): tags for tags in sets}.values())

    @cached_property
    def _remote_services(self) -> list[Resource]:
        services = self._reader.list("MeshService", self._mesh) if self._zone else ()
        return [service for service in services if service.zone not in ("", self._zone)]

    # --- SPIFFE IDs ---

    def _identities(self, policy: Item) -> Iterator[Missing]:
        matches = list(_spiffe_matches(policy))
        # During a rollout, policies must list both the old and the new IDs, although proxies have only one of them.
        if not matches or rollout_of(self._reader, self._mesh) is not None:
            return
        unknown = [(path, role, match) for path, role, match in matches if not self._has_id(match)]
        # A client may be listed with its present ID, and with an earlier or later one.
        unknown_paths = {path for path, _, _ in unknown}
        listed = {_workload(match) for path, _, match in matches if path not in unknown_paths}
        for path, role, match in unknown:
            value = match["value"]
            if _workload(match) in listed or not self._is_ours(value):
                continue
            # A zone does not know the callers of other zones that have no port, and so no MeshService.
            if role == "caller" and self._is_of_other_zone(value):
                continue
            noun = "the SPIFFE ID" if match["type"] == "Exact" else "the SPIFFE ID prefix"
            ids = sorted(self._ids - {service_id(self._mesh, EGRESS_SERVICE)})
            domain = value.removeprefix("spiffe://").partition("/")[0]
            zone = zone_of_domain(domain, self._mesh) if self._has_zones else ""
            if zone and not self._zone and self._reader.get("Zone", "", zone) is None:
                hint = (
                    f"there is no zone {zone}; if it was removed, delete this entry, or the whole permission"
                )
                yield Missing(path, f"{noun} {value}, whose zone is gone", zone, hint=hint, role=role)
                continue
            # The same service of another zone is another caller.
            candidates = (known for known in ids if not zone or known.startswith(domain_prefix(domain)))
            by_workload = {known_id.rpartition("/")[2]: known_id for known_id in candidates}
            name = value.rpartition("/")[2]
            similar = by_workload.get(name) or by_workload.get(_similar(name, by_workload), "")
            hint = f"proxies have IDs such as {', '.join(ids[:_IDS_SHOWN])}" if ids else ""
            yield Missing(path, f"{noun} {value}, which no proxy has", name, similar, hint, role)

    @cached_property
    def _has_zones(self) -> bool:
        trusts = self._reader.list("MeshTrust", self._mesh)
        return not self._zone or any(trust.origin == "global" for trust in trusts)

    def _has_id(self, match: Mapping[str, str]) -> bool:
        if match["type"] == "Exact":
            return match["value"] in self._ids
        spend(len(self._ids) // 8)
        return any(known_id.startswith(match["value"]) for known_id in self._ids)

    def _is_of_other_zone(self, value: str) -> bool:
        """Return whether this is a zone that knows the trust domain of a SPIFFE ID only from Global."""
        trusts = self._reader.list("MeshTrust", self._mesh) if self._zone else ()
        origins = {
            trust.origin for trust in trusts if value.startswith(domain_prefix(trust.spec.trust_domain))
        }
        return origins == {"global"}

    def _is_ours(self, value: str) -> bool:
        """Return whether this control plane would know every workload that has the SPIFFE ID or prefix `value`.

        It would not if the mesh uses SPIRE, or if the ID is in a trusted domain that no known proxy belongs to.
        """
        identities = self._reader.list("MeshIdentity", self._mesh)
        if any(
            identity.spec.provider is not None and identity.spec.provider.type == "Spire"
            for identity in identities
        ):
            return False
        prefix = domain_prefix(value.removeprefix("spiffe://").partition("/")[0])
        trusted = (
            domain_prefix(trust.spec.trust_domain) for trust in self._reader.list("MeshTrust", self._mesh)
        )
        return prefix not in trusted or any(known_id.startswith(prefix) for known_id in self._ids)

    @cached_property
    def _ids(self) -> set[str]:
        """The SPIFFE IDs that the known proxies of all zones have, or will have once their MeshIdentity is ready."""
        reader, mesh = self._reader, self._mesh
        ids, services = set(), {EGRESS_SERVICE, *(tags.get(SERVICE_TAG, "") for tags in self._tag_sets)}
        for dataplane in reader.list("Dataplane", mesh):
            services.update(services_of(dataplane))
            zone = dataplane.zone or self._zone
            ids |= {valid_id(issuer, dataplane, zone) for issuer in identities_selecting(reader, dataplane)}
        for identity in (
            declared for service in self._remote_services for declared in service.spec.identities or ()
        ):
            (ids if identity.type == "SpiffeID" else services).add(identity.value)
        if has_mesh_ca(reader, mesh) or not reader.list("MeshIdentity", mesh):
            ids |= {service_id(mesh, name) for name in services if name}
        return ids - {""}


def _spiffe_matches(policy: Item) -> Iterator[tuple[str, Role, Mapping[str, str]]]:
    for at, rule in enumerate(elements(policy, "rules")):
        lists: dict[str, Any] = {"matches": rule.get("matches")}
        if policy.meta.kind == "MeshTrafficPermission":
            lists = {f"default.{name}": matches for name, matches in rule["default"].items()}
        for name, matches in lists.items():
            for position, match in enumerate(matches or ()):
                if match.get("spiffeID"):
                    role: Role = "denied" if name == "default.deny" else "caller"
                    yield f"spec.rules[{at}].{name}[{position}]", role, match["spiffeID"]


def _workload(match: Mapping[str, str]) -> str:
    """Return the last path segment of a matcher's SPIFFE ID, or "" if it names only a trust domain."""
    # The accounts of different namespaces often have the same name.
    last = match["value"].removeprefix("spiffe://").partition("/")[2].rpartition("/")[2]
    return account_in(match["value"]) or last


def _tags_of(ref: TargetRef) -> dict[str, str]:
    return {tag.key: tag.value for tag in subset_of(ref)}


def _unmatched(
    path: str, what: str, wanted: Mapping[str, str], known: Sequence[Mapping[str, str]]
) -> Missing:
    """Describe a selector that matches nothing, and suggest a correction for its first unknown tag or label.

    Args:
        path: The selector's field path.
        what: The description for the message.
        wanted: The tags or labels that the selector requires.
        known: The tags or labels of each existing candidate.
    """
    for key, value in wanted.items():
        values = {candidate[key] for candidate in known if key in candidate}
        if value in values:
            continue
        if similar := _similar(value, values):
            return Missing(path, what, value, f"{key}={similar}")
        if not values and (similar := _similar(key, {name for candidate in known for name in candidate})):
            return Missing(path, what, value, f"{similar}={value}")
        hint = f"the values of {key} are {', '.join(sorted(values)[:10])}" if values else ""
        return Missing(path, what, value, hint=hint)
    return Missing(path, what, "")


def _similar(name: str, known: Iterable[str]) -> str:
    names = sorted(known)
    spend(10 * len(names))
    return closest(name, names)
