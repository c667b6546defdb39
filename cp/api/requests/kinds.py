"""The kind that a path segment names."""

import difflib

from cp.http_errors import Problem
from mesh.kinds.removed import removed_kind
from mesh.registry import KINDS, Kind, kind_by_path


def expect_kind(plural: str, scope: str, path: str) -> Kind:
    """Return the kind served under `plural` in that scope. Raises Problem: 404 with the closest match, or 410
    with the replacement of a removed kind."""
    kind = kind_by_path(plural)
    if kind is None:
        if removed := removed_kind(plural):
            raise Problem(410, "Gone", removed.detail)
        close = difflib.get_close_matches(plural, [k.path for k in KINDS.values() if k.path], n=1)
        hint = f"; did you mean {close[0]}?" if close else ""
        # Kong Mesh has this kind, and so its Terraform provider offers it.
        if plural == "accessaudits":
            hint = "; remove the AccessAudit: the audit log is always on, see `raftmesh docs security/roles`"
        raise Problem(404, "Not Found", f"unknown path: {path}: unknown kind {plural!r}{hint}")
    if kind.scope == scope:
        return kind
    where = f"/meshes/{{mesh}}/{kind.path}" if kind.scope == "mesh" else f"/{kind.path}"
    raise Problem(404, "Not Found", f"unknown path: {path}: a {kind.name} is served under {where}")
