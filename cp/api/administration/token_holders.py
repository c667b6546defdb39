"""Wait until the holders of revoked tokens have lost their access (cp/proxies/lifecycle/revoked_tokens.py)."""

import asyncio

from cp.api.administration.revocation_lists import TITLE
from cp.api.context import Context
from cp.auth.issued.holders import Holder, has_revoked_token, holders
from cp.auth.revocations import Revocations
from cp.http_errors import Problem
from cp.proxies.lifecycle.revoked_tokens import RECONNECT_AT_GLOBAL_S
from mesh.kinds.mesh import MESH
from mesh.kinds.security.revoked_certificates import revoked_certificates
from mesh.kinds.security.revoked_instances import REVOKED_INSTANCES_MAX, revoked_instances
from mesh.proxies.credential import credential_in
from mesh.view import View
from mesh.wording import some_of

_WAIT_S = 2 * RECONNECT_AT_GLOBAL_S
_POLL_S = 0.1
_NAMES_SHOWN = 50


async def holders_in(context: Context, view: View, meshes: set[str]) -> list[Holder]:
    """Return the instances that have tokens of these meshes, or zone tokens for the mesh ""."""
    departed = list(context.live.history.departed)
    zone = "" if context.config.mode == "global" else context.zone
    names = [mesh.name for mesh in MESH.list(view) if "" in meshes or mesh.name in meshes]
    found = await asyncio.to_thread(
        lambda: [holder for mesh in names for holder in holders(view, departed, mesh, zone)]
    )
    return [holder for holder in found if holder.insight.mesh in meshes]


async def until_refused(context: Context, tokens: Revocations, meshes: set[str]) -> list[Holder]:
    """Return the holders of revoked tokens, once the certificates of all that have no other token are revoked.

    Args:
        tokens: A list that covers the tokens.
        meshes: Their meshes, with "" for zone tokens.

    Raises:
        Problem: Some certificates are still valid.
    """
    found = await holders_in(context, context.live.view, meshes)
    found = [holder for holder in found if tokens.covers(credential_in(holder.insight).claims)]
    loop = asyncio.get_running_loop()
    deadline = loop.time() + _WAIT_S
    while True:
        view = context.live.view
        found = [holder._replace(insight=view.get(*holder.insight.key) or holder.insight) for holder in found]
        found = [holder for holder in found if has_revoked_token(view, holder.insight)]
        if not (accepted := _accepted(view, found)):
            return found
        if loop.time() > deadline:
            raise Problem(
                409,
                TITLE,
                f"the tokens are revoked, but these instances can still call: {some_of(accepted, _NAMES_SHOWN)}; "
                f"a mesh refuses at most {REVOKED_INSTANCES_MAX} for their tokens, so run `raftmesh revoke dataplane` "
                "for each, or `raftmesh mesh rotate-ca`",
            )
        await asyncio.sleep(_POLL_S)


def _accepted(view: View, found: list[Holder]) -> list[str]:
    """Return the names of the holders whose certificates are not revoked."""
    meshes = {holder.instance.mesh for holder in found}
    marks = {entry.mark for mesh in meshes for entry in revoked_certificates(view, mesh)}
    return [
        f"{holder.instance.mesh}/{holder.instance.name}"
        for holder in found
        if holder.mark not in marks
        and holder.instance.id not in revoked_instances(view, holder.instance.mesh)
    ]
