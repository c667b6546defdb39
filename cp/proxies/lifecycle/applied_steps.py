"""Detect which of this worker's proxies have applied the current step of a CA rollout or of an mTLS mode change.

mesh/kinds/security/rollout.py and mesh/proxies/mtls_rollout.py define the steps. A proxy has applied one when its
configuration is derived from a view that includes the step, its certificate comes from the current CA, and Envoy has
acknowledged all of that. The step's token is then written to the status in the proxy's insight, so the zone's log and
Global's show the progress of the proxies of all workers. Nothing runs while no step is under way.
"""

import asyncio
from collections.abc import Callable, Collection, Iterable, Mapping
from typing import NamedTuple

from cp.proxies.lifecycle.connections import Connection, Connections
from cp.proxies.lifecycle.node_identity import is_proxyless_node
from cp.runtime.reconciliation.controller import Context, Controller, Placement, single_key
from mesh.kinds.mesh import MESH
from mesh.kinds.security.rollout import RECORD, ROTATE, Rollout, rollout_of
from mesh.naming import admin_name
from mesh.proxies.mtls_rollout import OFF, STRICT, target, token_of
from mesh.records import MTLS_STEP
from mesh.view import Changes, View
from xds.ecds.stream import has_generation
from xds.envoy.messages.sockets import SPIRE_CLUSTER
from xds.envoy.observability.admin import ADMIN_SECRET
from xds.protocol.blocking import Blocked
from xds.protocol.ordering import SECURED
from xds.protocol.session import Session
from xds.server.stream import Stream
from xds.types import CLUSTER, FILTER, LISTENER, ROUTE, SECRET, Encoded

# The pause before each check of the streams.
LOOK_S = 0.2
# The number of streams that are checked in one event-loop iteration.
SLICE = 100
_ADMIN = (admin_name(), admin_name(unified=True))

type IsCurrent = Callable[[str, str], bool]
"""Takes a mesh and a proxy's name, and returns whether the proxy has the certificate that it should have."""
type IsAwaited = Callable[[Encoded], bool]
"""Returns whether a step may change this cluster, listener or filter, so that Envoy must accept it first.

Other resources are not awaited, so that their rejection does not block the step.
"""


class _Switch(NamedTuple):
    """The current step of a change of a mesh's mTLS mode.

    Attributes:
        token: The value with which proxies acknowledge the step.
        target: The position at which the change ends: OFF, PERMISSIVE or STRICT (mesh/proxies/mtls_rollout.py).
    """

    token: str
    target: int


class Progress(NamedTuple):
    """The callbacks through which the controller learns whether configurations and certificates are up to date.

    Attributes:
        when_derived: Calls its first argument once the configuration of the given meshes is derived from the newest
            view. None stands for all meshes.
        is_current: Returns whether a proxy has the certificate that it should have.
    """

    when_derived: Callable[[Callable[[], object], Collection[str] | None], None]
    is_current: IsCurrent


def _changed_steps(context: Context, view: View, changes: Changes) -> Iterable[None]:
    """Trigger the controller if the record of a rollout or of an mTLS mode change was written."""
    if any(key.name == RECORD or MTLS_STEP.matches(key) for key in changes.keys):
        yield None


async def note_applied_steps(context: Context, key: None, view: View, now: float) -> float | None:
    """Record the steps that each of this worker's proxies has applied.

    Returns:
        The time at which to run again, or None if no step is under way.
    """
    meshes = MESH.list(view)
    connections = context.services.get(Connections)
    progress = context.services.get(Progress)
    rollouts = {mesh.name: rollout for mesh in meshes if (rollout := rollout_of(view, mesh.name))}
    switches = {
        mesh.name: _Switch(token, target(mesh.spec))
        for mesh in meshes
        if (token := token_of(view, mesh.name))
    }
    if not rollouts and not switches:
        return None
    # While mTLS is being switched on, clients may still send plain text.
    rollouts = {mesh: running for mesh, running in rollouts.items() if mesh not in switches}
    # Other meshes may be halted or busy. They only count if their proxies take part.
    is_cross_mesh, derived = any(running.cross_mesh for running in rollouts.values()), asyncio.Event()
    progress.when_derived(derived.set, None if is_cross_mesh else ["", *rollouts, *switches])
    await derived.wait()
    await asyncio.sleep(LOOK_S)
    for number, connection in enumerate(connections, 1):
        _note(connections, connection, rollouts, switches, progress.is_current)
        if number % SLICE == 0:
            await asyncio.sleep(0)
    return now


def _note(
    connections: Connections,
    connection: Connection,
    rollouts: Mapping[str, Rollout],
    switches: Mapping[str, _Switch],
    is_current: IsCurrent,
) -> None:
    """Record the tokens of the steps that one proxy has newly applied, and have its status reported at once."""
    if connection not in connections:
        return
    own, _, name = connection.stream.node_id.partition(".")
    tokens = tuple(
        running.token
        for mesh, running in rollouts.items()
        if (_only_adds_trust(running) or is_current(mesh, name) if own in ("", mesh) else running.cross_mesh)
    )
    switch = switches.get(own)
    if switch and (switch.target == OFF or is_current(own, name)):  # without mTLS, the CA may be gone
        tokens += (switch.token,)
    if set(tokens) <= set(connection.applied_steps):
        return
    if switch:
        is_applied = has_applied(connection.stream, _everything)
    else:
        is_applied = _has_applied_rollouts(
            connection.stream, [rollout for rollout in rollouts.values() if rollout.token in tokens]
        )
    if not is_applied:
        # A proxy that is held after a restore is sent no step, so it counts if it has made the mode change before.
        if switch is None or switch.token not in tokens or connection.held is None:
            return
        if switch.token in connection.applied_steps or not is_past(connection.stream.session, switch.target):
            return
        tokens = (switch.token,)
    connection.applied_steps = tokens
    connections.report_soon(connection.stream.node_id)


def _has_applied_rollouts(stream: Stream, rollouts: Collection[Rollout]) -> bool:
    """Return whether a proxy has accepted the resources that the steps of these rollouts depend on."""
    if all(rollout.roots for rollout in rollouts):
        return has_applied(stream, _nothing)  # replacing the CA of `Mesh.mtls` changes only secrets
    if has_applied(stream, _depends_on_identities):
        return True
    # Rotating the CA of a MeshIdentity changes no ID. So the clusters and listeners that a proxy keeps after a
    # rejection still work if they get the new secrets (xds/protocol/renamed_certificates.py).
    only_rotates = all(rollout.roots or rollout.command == ROTATE for rollout in rollouts)
    return only_rotates and stream.session.has_rejections() and stream.session.has_all_secrets()


def is_past(session: Session, position: int) -> bool:
    """Return whether a proxy that is held after a restore has already made an mTLS mode change.

    Such a proxy needs none of the steps. It is sent none, and is released when the change has ended.

    Args:
        position: The position at which the change ends: OFF, PERMISSIVE or STRICT.
    """
    if position == OFF:
        return {*session.versions(SECRET), *(session.differences(SECRET) or ())} <= {ADMIN_SECRET}
    # Before servers become strict, its clusters must send TLS. Before clients may send plain text, its listeners must
    # accept that.
    changes = session.differences(CLUSTER if position == STRICT else LISTENER)
    return changes is not None and all(
        change == "switched" or name in _ADMIN for name, change in changes.items()
    )


def _only_adds_trust(rollout: Rollout) -> bool:
    """Return whether a step only adds a CA to the trust bundle, so that proxies need no new certificate for it.

    The old CA may be being replaced precisely because it can no longer sign.
    """
    return rollout.step == "trust" and bool(rollout.roots)


def _everything(resource: Encoded) -> bool:
    return True


def _nothing(resource: Encoded) -> bool:
    return False


def _depends_on_identities(resource: Encoded) -> bool:
    """Return whether a resource has TLS settings or permissions, or leads to a SPIRE agent."""
    return b"TlsContext" in resource.body or has_generation(resource) or resource.name == SPIRE_CLUSTER


def has_applied(stream: Stream, is_awaited: IsAwaited) -> bool:
    """Return whether a proxy has accepted the awaited clusters, listeners and filters, with their routes, and all
    secrets that it needs.

    Envoy acknowledges a listener before it asks for its secrets, so a quiet stream is not enough.
    """
    snapshot, session = stream.snapshot(), stream.session
    if snapshot is None:
        return False
    if stream.node is not None and is_proxyless_node(stream.node):  # gRPC only has what it has subscribed to
        secrets = {name: secret.version for name, secret in snapshot.get(SECRET, {}).items()}
        is_outdated = is_awaited is not _nothing and any(
            session.differences(type_url) for type_url in SECURED
        )
        return session.quiet() and not is_outdated and secrets.items() <= session.versions(SECRET).items()
    secured = []
    for type_url in (*SECURED, FILTER):
        accepted = session.versions(type_url)
        for name, resource in snapshot.get(type_url, {}).items():
            if accepted.get(name) != resource.version and is_awaited(resource):
                return False
            secured.append(resource)
    accepted = session.versions(SECRET)
    missing = [
        name for name, secret in snapshot.get(SECRET, {}).items() if accepted.get(name) != secret.version
    ]
    missing_routes = snapshot.get(ROUTE, {}).keys() - session.versions(ROUTE).keys()
    # A listener that waits for its routes is not in use yet, but new secrets also apply to its predecessor.
    if is_awaited is not _nothing:
        missing += missing_routes
    return not any(any(map(Blocked({name: 0.0}), secured)) for name in missing)


CONTROLLER = Controller(
    name="applied-steps",
    mode="zone",
    runs_on=Placement.EVERY_WORKER,
    follow=_changed_steps,
    resync=single_key,
    reconcile=note_applied_steps,
    timeout_s=None,  # a halted mesh is not derived until it is resumed
)
