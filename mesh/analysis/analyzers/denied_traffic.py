"""The analyzer of meshes that have mTLS, but no MeshTrafficPermission.

Then the proxies deny all requests between them with status 403, as in Kuma. Whoever enables mTLS seldom expects that,
so the response says it before the write (`plan`) and after it (`apply`), with a remedy.
"""

from collections.abc import Iterator

from mesh.analysis.context import AnalysisContext
from mesh.analysis.diagnostic import Diagnostic, diagnostic
from mesh.analysis.registry import Needs, analyzer, verbatim
from mesh.policy.binding import PERMISSION
from mesh.proxies.coverage import has_issuing_identity, has_mtls
from mesh.proxies.initial_identity import initial_identity
from mesh.reader import Reader
from mesh.resource import Resource


@analyzer(
    "traffic-denied",
    inputs=["Mesh"],
    affected_by=["MeshIdentity", PERMISSION],
    needs=Needs.VIEW,
    wording=verbatim,
)
def check_denied_traffic(mesh: Resource, context: AnalysisContext) -> Iterator[Diagnostic]:
    """Report a mesh whose proxies deny all requests, because it has mTLS but no MeshTrafficPermission."""
    view = context.view
    if not denies_everything(mesh.name, view):
        return
    # Every new cluster begins like this, and has no calls to deny yet.
    if initial_identity(view, mesh.name) and not view.list("Dataplane", mesh.name):
        return
    warning = ""
    if context.write is not None:
        # After a single PUT, the permission can only follow. Like Kuma, say nothing while there are no proxies.
        if context.write.is_single and not view.list("Dataplane", mesh.name):
            return
        warning = _warning(mesh.name, view)
    message = "has mTLS and no MeshTrafficPermission: all requests are denied"
    yield diagnostic("traffic-denied", ("Mesh", mesh.name, mesh.name, ""), message, warning)


def _warning(mesh: str, view: Reader) -> str:
    """Return the warning that a mesh denies all requests, with the way to allow them."""
    if has_issuing_identity(view, mesh):
        remedy = f"To allow a call, run `raftmesh mesh allow CALLER --to SERVICE --mesh {mesh}`"
    else:
        remedy = f"To allow all traffic within the mesh, apply {allow_all(mesh)}"
    return (
        f"mTLS is enabled in mesh {mesh!r}, and it has no {PERMISSION}: its proxies deny all requests with status 403. "
        f"{remedy}"
    )


def allow_all(mesh: str) -> str:
    """Return a MeshTrafficPermission that allows all traffic within a mesh, as one line of YAML.

    Its SPIFFE ID prefix has no trailing slash, because kumactl rejects one.
    """
    rule = f'{{default: {{allow: [{{spiffeID: {{type: Prefix, value: "spiffe://{mesh}"}}}}]}}}}'
    return f"{{type: {PERMISSION}, mesh: {mesh}, name: allow-all, spec: {{rules: [{rule}]}}}}"


def denies_everything(mesh: str, view: Reader) -> bool:
    """Return whether a mesh has mTLS but no MeshTrafficPermission."""
    return has_mtls(view, mesh) and not view.list(PERMISSION, mesh)
