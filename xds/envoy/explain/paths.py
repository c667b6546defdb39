"""Trace calls through the derived configuration: listener -> clusters -> endpoints -> inbounds and permissions.

The paths are read from the proxies' plans, so they follow the same rules as the configuration that Envoy receives.
MeshProxyPatch is not applied, and a call is not traced beyond another zone, a zone proxy or a gateway.
"""

from collections.abc import Iterable, Iterator, Mapping
from functools import cache, lru_cache
from typing import Any, NamedTuple

from msgspec.structs import replace

from mesh.resource import Resource
from xds import proto
from xds.engine import Engine, Query
from xds.engine.derivation import Key
from xds.envoy.explain.dependencies import result_or_none
from xds.envoy.plans.patched import patched_resource
from xds.envoy.policies import meshtls, permission
from xds.envoy.resources.backends import Item
from xds.envoy.resources.gateway.destinations import ORIGIN
from xds.envoy.resources.inbound import choice_of
from xds.envoy.resources.redirection.direct_access import address_in
from xds.model.identity import permissions
from xds.model.inbound import Inbound
from xds.model.inputs.client import Client
from xds.model.inputs.dataplanes import dataplane_facts
from xds.model.outbound import Backend, Outbound
from xds.types import CLUSTER, ENDPOINT, LISTENER

type Socket = tuple[str, int]
GATEWAY: Socket = ("", 0)
"""The placeholder address that represents all listeners of a builtin gateway."""
DENIED, NO_ENDPOINTS = "denied", "no-endpoints"


class Upstream(NamedTuple):
    """A cluster to which a listener routes.

    Attributes:
        assignment: The serialized ClusterLoadAssignment; None if the endpoints are outside the mesh.
    """

    cluster: str
    sni: str
    assignment: bytes | None


class Path(NamedTuple):
    """An outbound listener's destination, and the clusters to which it routes.

    Attributes:
        addressed: The destination's Kuma resource identifier (KRI) or service name.
    """

    addressed: str
    upstreams: tuple[Upstream, ...]


class Caller(NamedTuple):
    """A proxy's client identity and outbound listeners.

    Attributes:
        uris: The URI SANs in its certificate; empty without a certificate.
        transparent: Whether it uses transparent proxying.
        paths: Its listeners by address and port.
    """

    uris: tuple[str, ...]
    transparent: bool
    paths: Mapping[Socket, Path]


class Server(NamedTuple):
    """An inbound, with the key of its Dataplane."""

    key: Key
    inbound: Inbound


class Paths:
    """A snapshot of where some sidecars and gateways route their calls, and which inbounds accept them.

    It reflects the engine's current view, and remains usable after the engine has advanced.
    """

    def __init__(self, engine: Engine, plans: Iterable[Query]) -> None:
        self.callers: dict[Key, Caller] = {}
        self.inbounds: dict[Socket, Server] = {}
        self._sockets = cache(_sockets)
        self._allows = cache(permission.allows)
        shared: dict[tuple[Query, ...], dict[Socket, Path]] = {}
        for query in plans:
            mesh, name, client = query.args
            assert isinstance(mesh, str) and isinstance(name, str) and isinstance(client, Client)
            plan, facts = (
                result_or_none(engine, query),
                result_or_none(engine, dataplane_facts.query(mesh, name)),
            )
            if plan is None or facts is None:
                continue
            key = ("Dataplane", mesh, name)
            for item in plan.items:
                if item.type_url == LISTENER and (inbound := _inbound(engine, item)) is not None:
                    self.inbounds[inbound.facts.advertised, inbound.facts.port] = Server(key, inbound)
            if (paths := shared.get(plan.groups)) is None:
                items = [item for group in plan.groups for item in result_or_none(engine, group) or ()]
                paths = shared[plan.groups] = dict(_outbounds(items, _upstreams(engine, items)))
            if own := _upstreams(engine, [item for item in plan.items if item.origin == ORIGIN]):
                paths = paths | {GATEWAY: Path("", tuple(own.values()))}
            uris = tuple(uri for identity in plan.identities for uri in identity.uris)
            self.callers[key] = Caller(uris, facts.redirected(client.redirect).transparent is not None, paths)

    def add_twins(self, derived: Resource, twins: Iterable[Resource]) -> None:
        """Add Dataplanes whose configuration equals that of a derived one, except for their address."""
        if derived.key not in self.callers:
            return
        own = derived.spec.networking
        for twin in twins:
            self.callers[twin.key] = self.callers[derived.key]
            for inbound in own.inbound:
                server = self.inbounds.get((own.reached_at(inbound), inbound.port))
                if server is not None:
                    socket = twin.spec.networking.reached_at(inbound), inbound.port
                    self.inbounds[socket] = Server(twin.key, server.inbound)

    def has_changed(self, before: Paths) -> bool:
        """Return whether any call may take another way, or meet other policies at its server."""
        return self.inbounds != before.inbounds or self.callers != before.callers

    def has_endpoints(self, upstream: Upstream) -> bool:
        return upstream.assignment is None or bool(self._sockets(upstream.assignment))

    def servers(self, upstream: Upstream) -> list[Server]:
        """Return the endpoints that are inbounds of known proxies."""
        return [
            self.inbounds[socket] for socket in self._sockets(upstream.assignment) if socket in self.inbounds
        ]

    def denying(self, caller: Caller, upstream: Upstream) -> set[Key]:
        """Return the proxies behind a cluster that deny a caller, assuming that any mTLS rollout has completed."""
        return {key for key, inbound in self.servers(upstream) if not self.admits(inbound, caller, upstream)}

    def arrives(self, caller: Caller, upstream: Upstream) -> bool:
        """Return whether a call may succeed: at least one endpoint is not known to deny the caller."""
        servers = (self.inbounds.get(socket) for socket in self._sockets(upstream.assignment))
        admitting = (server is None or self.admits(server.inbound, caller, upstream) for server in servers)
        return upstream.assignment is None or any(admitting)

    def admits(self, inbound: Inbound, caller: Caller, upstream: Upstream) -> bool:
        """Return whether an inbound's traffic permissions and mTLS mode allow a caller."""
        if inbound.security is None:
            return True
        if not caller.uris:
            return meshtls.permissive(inbound)
        text = dict(inbound.rules).get(permissions.KIND, "")
        return self._allows(text, inbound.mesh, inbound.security, caller.uris, upstream.sni)


def _model(item: Item) -> object:
    """Return the model object, such as an Inbound, from which an Envoy resource is derived before any patch."""
    query: Any = item.query.args[0] if item.query.derivation is patched_resource else item.query
    return query.args[0] if query.args else None


def _inbound(engine: Engine, item: Item) -> Inbound | None:
    """The inbound of a listener, with its current policies."""
    inbound = _model(item)
    if not isinstance(inbound, Inbound):
        return None
    if (choice := choice_of(item.query)) is None:
        return inbound
    common: Inbound = engine.result(choice).args[0]
    return replace(common, facts=inbound.facts)


def _upstreams(engine: Engine, items: list[Item]) -> dict[str, Upstream]:
    assignments = {
        item.name: result_or_none(engine, item.query) for item in items if item.type_url == ENDPOINT
    }
    by_name = {}
    for item in items:
        if item.type_url == CLUSTER:
            model, assignment = _model(item), assignments.get(item.name)
            sni = model.tls.sni if isinstance(model, Backend) and model.tls is not None else ""
            by_name[item.name] = Upstream(item.name, sni, None if assignment is None else assignment.body)
    return by_name


def _outbounds(items: list[Item], upstreams: Mapping[str, Upstream]) -> Iterator[tuple[Socket, Path]]:
    for item in items:
        if item.type_url == LISTENER and isinstance(outbound := _model(item), Outbound):
            routes = outbound.routes if outbound.splits is None else ()
            names = [split.cluster for split in outbound.splits or ()]
            names += [split.cluster for route in routes for split in route.splits]
            names += [cluster for route in routes for cluster, _ in route.mirrors]
            reached = tuple(upstreams[name] for name in dict.fromkeys(names) if name in upstreams)
            addressed = outbound.route_config if outbound.resource else outbound.service
            yield (outbound.address, outbound.port), Path(addressed, reached)
        elif item.type_url == LISTENER and (socket := address_in(item.name)) is not None:
            yield socket, Path(item.name, (Upstream(item.name, "", _assignment(*socket)),))


@lru_cache(maxsize=4096)
def _assignment(address: str, port: int) -> bytes:
    """Return the assignment that a direct-access listener would have, if it had a cluster of its own."""
    endpoint = {"endpoint": {"address": {"socket_address": {"address": address, "port_value": port}}}}
    return proto.serialize(proto.msg_of_url(ENDPOINT)(endpoints=[{"lb_endpoints": [endpoint]}]))


def _sockets(assignment: bytes | None) -> tuple[Socket, ...]:
    localities = proto.parse(proto.msg_of_url(ENDPOINT), assignment or b"").endpoints
    addresses = (
        lb_endpoint.endpoint.address.socket_address
        for locality in localities
        for lb_endpoint in locality.lb_endpoints
    )
    return tuple((address.address, address.port_value) for address in addresses)
