"""The paths of calls through derived configuration: listener -> clusters -> endpoints -> inbounds and permissions.

They are read from the plans of proxies, so they follow the same rules as what Envoy is sent. MeshProxyPatch is not
applied, and what other zones, zone proxies and gateways do with a call that they receive is unknown.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from functools import cache
from typing import Any, NamedTuple

from msgspec.structs import replace

from xds import proto
from xds.engine import DerivationFailed, Engine, Query
from xds.engine.derivation import Key
from xds.envoy.plans.patched import patched_resource
from xds.envoy.policies import meshtls, permission
from xds.envoy.resources.backends import Item
from xds.envoy.resources.gateway.destinations import ORIGIN
from xds.envoy.resources.inbound import choice_of
from xds.model.identity import permissions
from xds.model.inbound import Inbound
from xds.model.inputs.client import Client
from xds.model.inputs.dataplanes import dataplane_facts
from xds.model.outbound import Backend, Outbound
from xds.types import CLUSTER, ENDPOINT, LISTENER

Socket = tuple[str, int]
GATEWAY: Socket = ("", 0)
"""Stands for all listeners of a builtin gateway."""
DENIED, NO_ENDPOINTS = "denied", "no-endpoints"


class Upstream(NamedTuple):
    """A cluster. assignment: its encoded endpoints; None if they are outside the mesh."""

    cluster: str
    sni: str
    assignment: bytes | None


class Path(NamedTuple):
    """A listener. addressed: the KRI or the service that it stands for. upstreams: where its routes lead."""

    addressed: str
    upstreams: tuple[Upstream, ...]


class Caller(NamedTuple):
    """A proxy as a client. uris: in its certificate, () without one."""

    uris: tuple[str, ...]
    transparent: bool
    paths: Mapping[Socket, Path]


class Server(NamedTuple):
    """An inbound of the Dataplane `key`."""

    key: Key
    inbound: Inbound


class Paths:
    """The paths of some sidecars and gateways at the engine's present view. It stays valid when the engine moves on."""

    def __init__(self, engine: Engine, plans: Iterable[Query]) -> None:
        self.callers: dict[Key, Caller] = {}
        self.inbounds: dict[Socket, Server] = {}
        self._sockets = cache(_sockets)
        self._allows = cache(permission.allows)
        shared: dict[tuple[Query, ...], dict[Socket, Path]] = {}
        for query in plans:
            mesh, name, client = query.args
            assert isinstance(mesh, str) and isinstance(name, str) and isinstance(client, Client)
            plan, facts = _result(engine, query), _result(engine, dataplane_facts.query(mesh, name))
            if plan is None or facts is None:
                continue
            key = ("Dataplane", mesh, name)
            for item in plan.items:
                if item.type_url == LISTENER and (inbound := _inbound(engine, item)) is not None:
                    self.inbounds[inbound.facts.advertised, inbound.facts.port] = Server(key, inbound)
            if (paths := shared.get(plan.groups)) is None:
                items = [item for group in plan.groups for item in _result(engine, group) or ()]
                paths = shared[plan.groups] = dict(_outbounds(items, _upstreams(engine, items)))
            if own := _upstreams(engine, [item for item in plan.items if item.origin == ORIGIN]):
                paths = paths | {GATEWAY: Path("", tuple(own.values()))}
            uris = tuple(uri for identity in plan.identities for uri in identity.uris)
            self.callers[key] = Caller(uris, facts.redirected(client.redirect).transparent is not None, paths)

    def has_endpoints(self, upstream: Upstream) -> bool:
        return upstream.assignment is None or bool(self._sockets(upstream.assignment))

    def servers(self, upstream: Upstream) -> list[Server]:
        """Return the endpoints that are inbounds of known proxies."""
        return [self.inbounds[each] for each in self._sockets(upstream.assignment) if each in self.inbounds]

    def denying(self, caller: Caller, upstream: Upstream) -> set[Key]:
        """Return the proxies behind a cluster that refuse a caller, once a rollout of mTLS is complete."""
        return {key for key, inbound in self.servers(upstream) if not self.admits(inbound, caller, upstream)}

    def arrives(self, caller: Caller, upstream: Upstream) -> bool:
        """Return whether at least one endpoint of a cluster is not known to refuse a caller."""
        servers = (self.inbounds.get(each) for each in self._sockets(upstream.assignment))
        admitting = (each is None or self.admits(each.inbound, caller, upstream) for each in servers)
        return upstream.assignment is None or any(admitting)

    def admits(self, inbound: Inbound, caller: Caller, upstream: Upstream) -> bool:
        """Return whether the permissions and the mode of an inbound let a caller in."""
        if inbound.security is None:
            return True
        if not caller.uris:
            return meshtls.permissive(inbound)
        text = dict(inbound.rules).get(permissions.KIND, "")
        return self._allows(text, inbound.mesh, inbound.security, caller.uris, upstream.sni)


def _result(engine: Engine, query: Query) -> Any:
    try:
        return engine.get(query.derivation, *query.args)
    except DerivationFailed:
        return None


def _model(item: Item) -> object:
    """The value from which a resource is derived."""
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
    assignments = {item.name: _result(engine, item.query) for item in items if item.type_url == ENDPOINT}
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


def _sockets(assignment: bytes | None) -> tuple[Socket, ...]:
    localities = proto.parse(proto.msg_of_url(ENDPOINT), assignment or b"").endpoints
    addresses = (
        each.endpoint.address.socket_address for locality in localities for each in locality.lb_endpoints
    )
    return tuple((each.address, each.port_value) for each in addresses)
