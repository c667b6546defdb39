"""Find settings that do not apply to the protocol of the selected ports, such as HTTP retries for TCP.

Only a policy that names an existing target is examined, since a mesh-wide one is meant to apply wherever it can. A
setting is reported if it applies to none of the selected ports. Such a policy is not refused, because the service may
change its protocol next, and Kuma accepts it.
"""

from collections.abc import Iterator, Mapping, Sequence
from itertools import islice
from typing import Any

from msgspec.structs import replace

from mesh.analysis.context import AnalysisContext
from mesh.analysis.diagnostic import Diagnostic, about
from mesh.analysis.registry import Category, Needs, analyzer
from mesh.indexes import target_term
from mesh.kinds.policy_structs import BYTES, REQUESTS
from mesh.kinds.proxies.meshgateway import MESH_GATEWAY, MeshGateway, is_cross_mesh
from mesh.kinds.services.meshexternalservice import MESH_EXTERNAL_SERVICE
from mesh.policy.matching.destination import resolve
from mesh.policy.matching.proxy import gateway_proxy, item_of, proxy_in
from mesh.policy.matching.targetref import consider
from mesh.policy.metadata import Meta
from mesh.policy.values import Item, TargetRef, elements, target_of
from mesh.proxies.well_known_ports import SERVER_FIRST
from mesh.reader import Reader
from mesh.registry import POLICY_KINDS, policies_with
from mesh.resource import SERVICE_TAG, Resource

# These limit the cost of one policy. Further entries are skipped, and so is a target with more proxies.
ENTRIES_MAX = 32
PROXIES_MAX = 100


KINDS = frozenset(policies_with(lambda kind: kind.protocols or kind.needs_http))
# The kinds whose settings belong to the listeners and routes of a builtin gateway, not to its destinations.
_OF_LISTENERS = KINDS - {"MeshHealthCheck"}


@analyzer(
    "other-protocol",
    "needs-http",
    "no-builtin-gateway",
    "tags-of-other-zones",
    "idle-at-gateway",
    "inbound-at-gateway",
    "gateway-not-covered",
    "destination-at-gateway",
    inputs=KINDS,
    needs=Needs.RELATED,
)
def check_protocols(policy: Resource, context: AnalysisContext) -> Iterator[Diagnostic]:
    """Report the entries of a policy that cannot apply to the traffic that they select."""
    item = item_of(policy)
    if not item.meta.shadow:
        for code, message in _inapplicable_settings(context.view, policy, item):
            yield about(policy, code, message)


def _inapplicable_settings(reader: Reader, stored: Resource, policy: Item) -> Iterator[tuple[str, str]]:
    kind, mesh = stored.kind, stored.mesh
    if POLICY_KINDS[kind].to_of_gateways and elements(policy, "to") and not reader.list("MeshGateway", mesh):
        yield "no-builtin-gateway", "has no effect in `to`, which only applies to builtin gateways"
    by_tags = any(source["targetRef"]["kind"] != "Mesh" for source in elements(policy, "from"))
    if kind == "MeshFaultInjection" and by_tags and stored.origin == "zone" and _has_ingress(reader, mesh):
        yield (
            "tags-of-other-zones",
            "has no effect on clients in zones without a MeshFaultInjection: they send no tags",
        )
    # Finding the selected ports is the costly part.
    if not _depends_on_protocol(policy):
        return
    inbounds, listeners = _selected(reader, stored, policy)
    if (
        listeners
        and POLICY_KINDS[kind].to_of_gateways
        and not elements(policy, "to")
        and target_of(policy)["kind"] != "MeshGateway"
    ):
        yield "inbound-at-gateway", "has no effect: it selects only builtin gateways, which have no inbounds"
    for field in ("from", "rules", "to"):
        for index, entry in enumerate(islice(elements(policy, field), ENTRIES_MAX)):
            closed = (listeners if field == "to" else inbounds) & BYTES
            if POLICY_KINDS[kind].needs_http and closed and not (entry.get("default") or {}).get("disabled"):
                yield "needs-http", f"closes the selected ports with the protocol {', '.join(sorted(closed))}"
            if field == "to" and listeners == {"tcp"} and _has(entry, "default.idleTimeout"):
                yield "idle-at-gateway", f"has no effect in to[{index}].default.idleTimeout at a TCP listener"
            settings = {path: fit for path, fit in POLICY_KINDS[kind].protocols.items() if _has(entry, path)}
            if not settings:
                continue
            where = f"has no effect in {field}[{index}].{next(iter(settings))}"
            if field != "to":
                what, protocols = "the selected inbounds have", inbounds
            elif not listeners or kind not in _OF_LISTENERS:
                what, protocols = "its destination has", of_destination(reader, policy, entry["targetRef"])
                is_setting = kind in _OF_LISTENERS and "rules" not in settings
                if is_setting and (name := _gateway_calling(reader, policy, entry["targetRef"])):
                    yield "gateway-not-covered", f"{where} for the requests of MeshGateway {name!r}"
            elif entry["targetRef"]["kind"] in ("Mesh", "MeshHTTPRoute"):
                what, protocols = "the selected listeners have", listeners
                settings = {"rules": BYTES} if kind == "MeshTCPRoute" else settings
            else:
                yield "destination-at-gateway", f"{where}: a builtin gateway does not apply it by destination"
                continue
            if protocols and not any(protocols & fit for fit in settings.values()):
                yield "other-protocol", f"{where}: {what} the protocol {', '.join(sorted(protocols))}"


def _depends_on_protocol(policy: Item) -> bool:
    """Return whether a policy has a setting that applies only to some protocols."""
    kind = POLICY_KINDS[policy.meta.kind]
    paths = (*kind.protocols, "default.idleTimeout")
    entries = (
        entry for field in ("from", "rules", "to") for entry in islice(elements(policy, field), ENTRIES_MAX)
    )
    return kind.needs_http or any(_has(entry, path) for entry in entries for path in paths)


def _gateway_calling(reader: Reader, policy: Item, target: TargetRef) -> str:
    """Return the name of a MeshGateway that a mesh-wide policy selects and that routes to `target`, or ""."""
    mesh, top = policy.meta.mesh, target_of(policy)
    if top["kind"] != "Mesh" or "Gateway" not in (top.get("proxyTypes") or ("Gateway",)):
        return ""
    if target["kind"] in ("Mesh", "MeshHTTPRoute") or not reader.list("MeshGateway", mesh):
        return ""
    wanted = {destination.meta.key for destination in resolve(reader, policy.meta, target)}
    routes = (stored for stored in reader.list("MeshHTTPRoute", mesh) if _is_of_gateway(stored))
    for route in map(item_of, islice(routes, ENTRIES_MAX)):
        rules = (rule for entry in elements(route, "to") for rule in entry.get("rules") or ())
        refs = (ref for rule in rules for ref in (rule.get("default") or {}).get("backendRefs") or ())
        for ref in islice(refs, ENTRIES_MAX):
            is_named = ref.get("name") and (ref["kind"], ref["name"]) == (target["kind"], target.get("name"))
            if is_named or any(backend.meta.key in wanted for backend in resolve(reader, route.meta, ref)):
                return str(target_of(route).get("name"))
    return ""


def _is_of_gateway(route: Resource) -> bool:
    return route.spec.target_ref is not None and route.spec.target_ref.kind == "MeshGateway"


def _has_ingress(reader: Reader, mesh: str) -> bool:
    return bool(reader.list("ZoneIngress", "") or reader.list("MeshZoneAddress", mesh))


def _has(entry: Mapping[str, Any], path: str) -> bool:
    value: Any = entry
    for name in path.split("."):
        value = (value or {}).get(name)
    return value is not None


def _known(protocol: str | None) -> str:
    return protocol if protocol is not None and protocol in REQUESTS | BYTES else "tcp"


def of_destination(reader: Reader, policy: Item, target: TargetRef) -> set[str]:
    """Return the protocols of the service ports that `target`, the targetRef of a policy's `to` entry, selects.

    The set is empty if they are unknown, or if the target is a whole mesh or a route.
    """
    if target["kind"] in ("Mesh", "MeshHTTPRoute"):
        return set()
    protocols: set[str] = set()
    for destination in resolve(reader, policy.meta, target):
        service = reader.get(*destination.meta.key)
        assert service is not None, "it was resolved in the same view"
        if MESH_EXTERNAL_SERVICE.owns(service):
            protocols.add(service.spec.match.protocol)
            continue
        ports = (
            candidate
            for candidate in service.spec.ports or ()
            if destination.section in ("", candidate.section)
        )
        protocols |= {_known(port.app_protocol) for port in ports}
    if target["kind"] == "MeshService" and not protocols and (name := target.get("name")):
        for dataplane in _dataplanes(reader, reader.lookup("dataplane_by_service", policy.meta.mesh, name)):
            inbounds = dataplane.spec.networking.inbound or ()
            protocols |= {
                _known(inbound.app_protocol)
                for inbound in inbounds
                if (inbound.tags or {}).get(SERVICE_TAG) == name
            }
        if any(
            _serves_other_meshes(gateway, name)
            for gateway in MESH_GATEWAY.list(reader)
            if gateway.mesh != policy.meta.mesh
        ):
            protocols.add("http")
    return protocols


def _serves_other_meshes(gateway: Resource[MeshGateway], service: str) -> bool:
    is_named = any((selector.match or {}).get(SERVICE_TAG) == service for selector in gateway.spec.selectors)
    return is_named and is_cross_mesh(gateway)


def _dataplanes(reader: Reader, keys: Sequence[Any]) -> list[Resource]:
    return [dataplane for key in keys if (dataplane := reader.get(*key))] if len(keys) <= PROXIES_MAX else []


def _selected(reader: Reader, stored: Resource, policy: Item) -> tuple[set[str], set[str]]:
    """Return the protocols of the inbounds that a policy selects, and those of the gateway listeners that it selects.

    The second set is empty unless the policy selects only gateways. Both are empty for a mesh-wide policy.
    """
    mesh, target = stored.mesh, target_of(policy)
    if target["kind"] == "MeshGateway":
        return set(), {
            protocol
            for gateway in MESH_GATEWAY.list(reader, mesh)
            for protocol in _listeners(reader, policy, gateway)
        }
    if (term := target_term(stored)) is None:
        return set(), set()
    if target["kind"] != "Dataplane":
        keys = reader.lookup("dataplane_by_tag", mesh, *term)
    elif target.get("name"):
        keys = reader.lookup("by_display_name", "Dataplane", mesh, target["name"])
    else:
        keys = reader.lookup("by_label", "Dataplane", mesh, *term)
    inbounds: set[str] = set()
    listeners: set[str] = set()
    has_others = False
    for dataplane in _dataplanes(reader, keys):
        proxy, networking = proxy_in(reader, dataplane), dataplane.spec.networking
        if not (selection := consider(reader, policy, proxy)).selected:
            continue
        if proxy.gateway_meta is not None and (gateway := reader.get(*proxy.gateway_meta.key)):
            listeners |= _protocols_at(gateway, {listener.port for listener in selection.endpoints})
            continue
        has_others = True
        by_port = {inbound.port: _known(inbound.app_protocol) for inbound in networking.inbound or ()}
        for endpoint in selection.endpoints:  # the listener of a zone proxy carries all protocols
            inbounds |= {by_port[endpoint.port]} if endpoint.port in by_port else REQUESTS | BYTES
    return inbounds, set() if has_others else listeners


def _listeners(reader: Reader, policy: Item, gateway: Resource[MeshGateway]) -> set[str]:
    """Return the protocols of the MeshGateway's listeners that a policy selects, even if the gateway has no proxy."""
    ports = set()
    for selector in gateway.spec.selectors:
        proxy = gateway_proxy(
            Meta("Dataplane", gateway.mesh, "", {}), item_of(gateway), "", selector.match or {}
        )
        ports |= {listener.port for listener in consider(reader, policy, proxy).endpoints}
    return _protocols_at(gateway, ports)


def _protocols_at(gateway: Resource[MeshGateway], ports: set[int]) -> set[str]:
    listeners = gateway.spec.conf.listeners if gateway.spec.conf else ()
    return {
        "http" if listener.protocol.startswith("HTTP") else "tcp"
        for listener in listeners
        if listener.port in ports
    }


# With this scope, only the Dataplanes that have changed are analyzed again.
@analyzer("wrong-protocol", inputs=["Dataplane"], needs=Needs.RELATED, category=Category.ADVICE)
def check_server_first_ports(dataplane: Resource, context: AnalysisContext) -> Iterator[Diagnostic]:
    """Report an HTTP inbound at the usual port of a protocol in which the server speaks first."""
    networking = dataplane.spec.networking
    for inbound in networking.inbound if networking is not None else ():
        port = inbound.target_port
        usual = SERVER_FIRST.get(port) or SERVER_FIRST.get(inbound.service_port)
        if usual is None or inbound.app_protocol != "http":
            continue
        message = f"declares port {port} as HTTP, but it usually serves {usual}, whose clients would hang"
        remedy = f"if it does, declare it as tcp (--port {port}/tcp, appProtocol or kuma.io/protocol)"
        yield replace(about(dataplane, "wrong-protocol", message), severity="warning", remedy=remedy)
