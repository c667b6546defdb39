"""The proxies, zones and resources that a rollout step waits for. Pure; no step ends because time has passed."""

from collections.abc import Iterator

from cp.proxies.lifecycle.presence import is_open, newest
from cp.restore.reconnections import HoldReason
from cp.rollouts.acknowledgements import Acknowledgement, acknowledgement_of
from cp.rollouts.steps import MeshState, trusts_shared_for_zone, zone_trusts
from cp.services.proxies import is_behind
from kds.rules.held_changes import RETURN
from mesh.kinds.base import required
from mesh.kinds.proxies.dataplane import DATAPLANE
from mesh.kinds.security.meshidentity import MESH_IDENTITY, origin_name, origin_of
from mesh.kinds.security.rollout import Rollout
from mesh.naming import domain_prefix, kri_of
from mesh.proxies.coverage import intended_identity, needs_identity
from mesh.proxies.identity import valid_id
from mesh.records import LINK_STATUS
from mesh.records.rollouts import RolloutRun
from mesh.resource import Resource
from mesh.wording import some_of
from raftmesh_api.rollouts import AwaitedProxy
from xds.engine import Engine
from xds.model.inputs.cross_mesh_listeners import enabled_roots
from xds.model.inputs.endpoints import candidates, service_selector


def awaited_proxies(state: MeshState, rollout: Rollout, run: RolloutRun) -> Iterator[AwaitedProxy]:
    """Yield the proxies that have not applied the rollout's current step, or that still lack their new certificate.

    Args:
        run: The rollout's control record. The proxies that the user chose to ignore or skip there are omitted.
    """
    if run.ignore_proxies == "all":
        return
    skipped = set(run.skipped)
    for insight in _insights(state, rollout):
        proxy_id = f"{insight.mesh}/{insight.name}"
        acknowledgement = acknowledgement_of(insight, rollout.token)
        if proxy_id in skipped or acknowledgement is Acknowledgement.NOT_RUNNING:
            continue
        if acknowledgement is Acknowledgement.OFFLINE and run.ignore_proxies == "offline":
            continue
        reason = (
            acknowledgement.value
            if acknowledgement.is_awaited
            else _missing_certificate(state, rollout, insight)
        )
        if reason:
            zone = insight.zone if state.on_global else ""
            yield AwaitedProxy(proxy_id, insight.mesh, insight.display_name, zone, reason)


def unmet_conditions(state: MeshState, rollout: Rollout) -> Iterator[str]:
    """Yield a message for each CA, MeshService or MeshTrust that must change before the rollout can continue."""
    if rollout.step == "prepare":
        yield from _missing_cas(state, rollout)
        yield from _outdated_services(state, rollout)
    elif rollout.step == "trust":
        yield from _unshared_cas(state, rollout)
    elif rollout.step == "drop":
        yield from _remaining_trusts(state, rollout)


def unreleased_zones(state: MeshState, run: RolloutRun) -> list[str]:
    """Return the zones that still use their own CA after a restore of Global, pending an operator's confirmation."""
    if run.ignore_proxies == "all" or not run.held_zones:
        return []
    links = LINK_STATUS.values(state.view)
    return [link.zone for link in links if link.zone in run.held_zones and state.mesh in link.roots]


def held_proxies(state: MeshState, rollout: Rollout) -> list[Resource]:
    """Return the status resources of the connected proxies from which xDS updates are withheld after a restore.

    Their configuration differs from the restored one, and they would receive no rollout step. Repeating a rollout that
    the restore has undone does not release them, because it creates a different CA from the one they have.
    """
    held = []
    for insight in _insights(state, rollout):
        stream = newest(insight)
        hold = stream.status.held if stream and is_open(stream) and stream.status else None
        if hold is not None and hold.reason == HoldReason.DIFFERS:
            held.append(insight)
    return held


def failure_message(identity: Resource) -> str:
    """Return why a MeshIdentity is not ready: the message of its first false status condition, or ""."""
    conditions = identity.status.conditions if identity.status else ()
    return next((condition.message for condition in conditions if condition.status == "False"), "")


def _insights(state: MeshState, rollout: Rollout) -> list[Resource]:
    insights = [
        *state.view.list("DataplaneInsight", None if rollout.cross_mesh else state.mesh),
        *state.view.list("ZoneEgressInsight"),
    ]
    if rollout.command != RETURN:
        return insights
    # Kuma zones report no steps. Other rollouts refuse to start with them, but a restore must be able to end.
    kuma_zones = {link.zone for link in LINK_STATUS.values(state.view) if link.protocol == "kds"}
    return [insight for insight in insights if insight.zone not in kuma_zones]


def _missing_certificate(state: MeshState, rollout: Rollout, insight: Resource) -> str:
    """Return a reason to wait if a proxy still uses `Mesh.mtls` because its new MeshIdentity is not ready, or ""."""
    if rollout.step != "issue" or insight.mesh != state.mesh:
        return ""
    proxy = DATAPLANE.get(state.view, state.mesh, insight.name)
    if proxy is None or not needs_identity(proxy):
        return ""
    identity = intended_identity(state.view, proxy, on_global=state.on_global)
    issuer = insight.spec.mtls.issued_backend if insight.spec.mtls else ""
    if identity is None or issuer == kri_of(identity):
        return ""
    return f'no certificate of MeshIdentity "{identity.display_name}" yet'


def _missing_cas(state: MeshState, rollout: Rollout) -> Iterator[str]:
    if rollout.new.backend and not enabled_roots(state.view, state.mesh):
        yield "the Mesh's CA has not been created yet"
    zones = {state.zone} if state.zone else {proxy.zone for proxy in state.all("Dataplane")}
    for name in (document["name"] for document in rollout.new.identities):
        identity = MESH_IDENTITY.get(state.view, state.mesh, name)
        if identity is None:
            yield f'MeshIdentity "{name}" was deleted; abort the rollout'
            continue
        for zone in sorted(zones - {state.zone_of(trust) for trust in zone_trusts(state, identity)}):
            yield (
                f'MeshIdentity "{name}" is not ready in zone {zone}: '
                f"{failure_message(identity) or 'see its status there'}"
            )
    domains = tuple(domain_prefix(trust.spec.trust_domain) for trust in state.all("MeshTrust"))
    leaving = {document["name"] for document in rollout.old.identities}
    for proxy in filter(needs_identity, state.all("Dataplane")) if leaving else ():
        own = _spiffe_id(state, proxy)
        if own and not own.startswith(domains):  # e.g. of SPIRE
            yield f"no MeshTrust has the trust domain of {own}; apply one"
            return


def _unshared_cas(state: MeshState, rollout: Rollout) -> Iterator[str]:
    """Yield a message if Global shares this zone's old CA with the other zones, but not yet the new one."""
    for shared in trusts_shared_for_zone(state, rollout):
        for document in rollout.new.identities:
            own = state.view.get("MeshTrust", state.mesh, document["name"])
            if own is None or any(bundle not in shared.spec.ca_bundles for bundle in own.spec.ca_bundles):
                yield "Global does not share the new CA yet; if this lasts, run `raftmesh mesh trust-zones` there"


def _outdated_services(state: MeshState, rollout: Rollout) -> Iterator[str]:
    """Yield a message that names the MeshServices whose `identities` lack the new identities of their proxies."""
    engine = Engine(state.view)
    after = state.at(rollout, "drop")
    late = {}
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
            is_listed = any(entry.value == own if own else entry.type == "ServiceTag" for entry in listed)
            if not is_listed and engine.get(is_behind, state.mesh, name, selector):
                late[service.display_name] = True
    if late:
        yield f"MeshService {some_of(list(late))}: the new identities are not listed yet"


def _spiffe_id(state: MeshState, proxy: Resource) -> str:
    identity = intended_identity(state.view, proxy, on_global=state.on_global)
    return valid_id(identity, proxy, state.zone_of(proxy)) if identity is not None else ""


def _remaining_trusts(state: MeshState, rollout: Rollout) -> Iterator[str]:
    gone = {document["name"] for document in rollout.old.identities}
    alive = {kri_of(identity) for identity in state.all("MeshIdentity")}
    for trust in state.all("MeshTrust"):
        if (origin := origin_of(trust)) and origin not in alive and origin_name(trust) in gone:
            yield f"zone {state.zone_of(trust)} has not deleted the old MeshTrust yet"
