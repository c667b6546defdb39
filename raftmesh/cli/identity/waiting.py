"""What a step of a rollout waits for. Pure; no step ends because time has passed."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Literal

from cp.proxies.lifecycle.presence import is_open, newest
from cp.restore.reconnections import HoldReason
from cp.services.proxies import one_behind
from mesh.kinds.base import required
from mesh.kinds.proxies.dataplane import DATAPLANE
from mesh.kinds.security.meshidentity import MESH_IDENTITY, origin_name, origin_of
from mesh.kinds.security.rollout import Rollout
from mesh.naming import domain_prefix, kri_of
from mesh.proxies.coverage import intended_identity, needs_identity
from mesh.proxies.identity import valid_id
from mesh.proxies.serving import has_deregistered
from mesh.resource import Resource
from mesh.wording import some_of
from raftmesh.cli.identity.steps import MeshState, zone_trusts
from xds.engine import Engine
from xds.model.inputs.cross_mesh_listeners import enabled_roots
from xds.model.inputs.endpoints import candidates, service_selector

Ignored = Literal["none", "offline", "all"]
"""The proxies that are not waited for."""
OFFLINE = "not connected, but perhaps still serving (--ignore-offline continues without them)"
HELD = "held after a restore, and sent no step; see `raftmesh cluster held` in their zone"


def wait_reasons(state: MeshState, rollout: Rollout, ignored: Ignored = "none") -> list[str]:
    """Return why the next step must not be written yet, as phrases; none if it may."""
    reasons: list[str] = []
    if rollout.step == "prepare":
        reasons += [*_await_cas(state, rollout), *_services(state, rollout)]
    elif rollout.step == "drop":
        reasons += _left_trusts(state, rollout)
    late: dict[str, list[str]] = {}
    for insight in _insights(state, rollout) if ignored != "all" else ():
        reason = _lateness(state, rollout, insight)
        if reason and not (ignored == "offline" and reason == OFFLINE):
            where = f" of zone {insight.zone}" if state.on_global else ""
            late.setdefault(reason, []).append(insight.display_name + where)
    return reasons + [f"{some_of(names)}: {reason}" for reason, names in late.items()]


def held_proxies(state: MeshState, rollout: Rollout) -> list[str]:
    """The connected proxies that keep a newer configuration after a restore. Repeating a rollout does not release
    them, because it creates another CA than they have."""
    streams = ((each.display_name, newest(each)) for each in _insights(state, rollout))
    holds = ((name, each.status.held) for name, each in streams if each and is_open(each) and each.status)
    return [name for name, hold in holds if hold is not None and hold.reason == HoldReason.DIFFERS]


def failure_message(identity: Resource) -> str:
    """Return the message of the first condition that is false; "" without one."""
    conditions = identity.status.conditions if identity.status else ()
    return next((each.message for each in conditions if each.status == "False"), "")


def _insights(state: MeshState, rollout: Rollout) -> Iterator[Resource]:
    yield from state.view.list("DataplaneInsight", None if rollout.cross_mesh else state.mesh)
    yield from state.view.list("ZoneEgressInsight")


def _lateness(state: MeshState, rollout: Rollout, insight: Resource) -> str:
    stream = newest(insight)
    if stream is None or (has_deregistered(insight) and not is_open(stream)):
        return ""
    status = stream.status
    if status is None or rollout.token not in status.applied_steps:
        if not is_open(stream):
            return OFFLINE
        if status is not None and status.held is not None:
            return HELD
        if status is not None and status.rejections:
            return "rejects its configuration; see `raftmesh inspect dataplane NAME --type status`"
        return "not applied yet"
    proxy = DATAPLANE.get(state.view, state.mesh, insight.name) if insight.mesh == state.mesh else None
    if rollout.step == "issue" and proxy is not None and needs_identity(proxy):
        identity = intended_identity(state.view, proxy, on_global=state.on_global)
        issuer = insight.spec.mtls.issued_backend if insight.spec.mtls else ""
        if identity is not None and issuer != kri_of(identity):
            return f'no certificate of MeshIdentity "{identity.display_name}" yet'
    return ""


def _await_cas(state: MeshState, rollout: Rollout) -> Iterator[str]:
    if rollout.new.backend and not enabled_roots(state.view, state.mesh):
        yield "the Mesh's CA has not been created yet"
    zones = {state.zone} if state.zone else {each.zone for each in state.all("Dataplane")}
    for name in (each["name"] for each in rollout.new.identities):
        identity = MESH_IDENTITY.get(state.view, state.mesh, name)
        if identity is None:
            yield f'MeshIdentity "{name}" was deleted; use --abort'
            continue
        for zone in sorted(zones - {state.zone_of(each) for each in zone_trusts(state, identity)}):
            yield (
                f'MeshIdentity "{name}" is not ready in zone {zone}: '
                f"{failure_message(identity) or 'see its status there'}"
            )
    domains = tuple(domain_prefix(each.spec.trust_domain) for each in state.all("MeshTrust"))
    leaving = {each["name"] for each in rollout.old.identities}
    for proxy in filter(needs_identity, state.all("Dataplane")) if leaving else ():
        own = _spiffe_id(state, proxy)
        if own and not own.startswith(domains):  # e.g. of SPIRE
            yield f"no MeshTrust has the trust domain of {own}; apply one"
            return


def _services(state: MeshState, rollout: Rollout) -> Iterator[str]:
    """The MeshServices that do not list the coming identities of their proxies."""
    engine, after, late = Engine(state.view), state.at(rollout, "drop"), {}
    for service in state.all("MeshService"):
        selector = engine.get(service_selector, state.mesh, service.name)
        listed = service.spec.identities or ()
        if selector is None or not listed:
            continue
        for name in candidates(state.view, state.mesh, selector):
            proxy = DATAPLANE.get(state.view, state.mesh, name)
            if proxy is None or proxy.zone != service.zone or required(proxy.spec.networking).gateway:
                continue
            own = _spiffe_id(after, proxy)
            is_listed = any(each.value == own if own else each.type == "ServiceTag" for each in listed)
            if not is_listed and engine.get(one_behind, state.mesh, name, selector, ()):
                late[service.display_name] = True
    if late:
        yield f"MeshService {some_of(list(late))}: the new identities are not listed yet"


def _spiffe_id(state: MeshState, proxy: Resource) -> str:
    identity = intended_identity(state.view, proxy, on_global=state.on_global)
    return valid_id(identity, proxy, state.zone_of(proxy)) if identity is not None else ""


def _left_trusts(state: MeshState, rollout: Rollout) -> Iterator[str]:
    gone = {each["name"] for each in rollout.old.identities}
    alive = {kri_of(each) for each in state.all("MeshIdentity")}
    for trust in state.all("MeshTrust"):
        if (origin := origin_of(trust)) and origin not in alive and origin_name(trust) in gone:
            yield f"zone {state.zone_of(trust)} has not deleted the old MeshTrust yet"
