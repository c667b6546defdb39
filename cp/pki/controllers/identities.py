"""Writes the statuses and MeshTrusts of MeshIdentities (identity_status.py), mesh by mesh."""

from collections.abc import Iterable

from cp.pki.certificates.source_files import SourceFiles
from cp.pki.controllers.identity_status import changes_of, generated_secrets
from cp.runtime.reconciliation.controller import Context, Controller
from cp.runtime.reconciliation.reconciler import Writes
from cp.runtime.settings.federation import zone_name
from mesh.resource import ResourceKey
from mesh.view import View

# CAs expire without a change of the view.
RESYNC_S = 60.0
_OWN = ("MeshIdentity", "MeshTrust")


class Identities:
    """The state of the controller: the files from which identities read their CAs."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._files = SourceFiles(context.config.general.data_source_dir, context.resync)
        context.on_stop(self._files.close)

    def affected_mesh(self, key: ResourceKey, view: View) -> Iterable[str]:
        """Return the mesh of a resource, if it has identities or MeshTrusts."""
        mesh = key.mesh or key.name
        return (mesh,) if any(view.list(kind, mesh) for kind in _OWN) else ()

    def all_meshes(self, view: View) -> Iterable[str]:
        """Return the meshes that have MeshIdentities, MeshTrusts or generated CA Secrets."""
        resources = (*(stored for kind in _OWN for stored in view.list(kind)), *generated_secrets(view, None))
        return sorted({resource.mesh for resource in resources})

    def reconcile(self, mesh: str, view: View, now: float) -> Writes | None:
        """Return the writes that update a mesh's MeshIdentity statuses and MeshTrusts, or None.

        They require that the replaced resources, and each MeshTrust's identity, are unchanged.
        """
        zone = zone_name(self._context.config, view)
        now_s = self._context.live.clock.now()
        # An identity that cannot be read is not deleted, so its MeshTrust and its keys are not left over.
        deletes = not any(key[:2] == ("MeshIdentity", mesh) for key in view.unreadable)
        changes = {
            key: new
            for key, new in changes_of(view, mesh, zone, self._files.read, now_s)
            if key not in view.unreadable and (new is not None or deletes)
        }
        if not changes:
            return None
        identities = [key._replace(kind="MeshIdentity") for key in changes if key.kind == "MeshTrust"]
        return Writes.of(view, changes, "follows the MeshIdentities", inputs=identities, is_progress=True)


CONTROLLER = Controller(
    name="identities",
    mode="zone",
    state=Identities,
    watches=dict.fromkeys((*_OWN, "Mesh", "Secret"), Identities.affected_mesh),
    resync=Identities.all_meshes,
    resync_s=RESYNC_S,
    reconcile=Identities.reconcile,
)
