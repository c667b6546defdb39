"""The stored form of silences (ADR 216). They are kinds so that zone links copy them; only `/silences` writes them."""

from __future__ import annotations

from typing import Annotated, Literal

from msgspec import Meta

from mesh.kinds.base import Kds, Kind, Model

# A copy from another cluster must not have a time that cannot be formatted.
UnixSeconds = Annotated[int, Meta(ge=0, le=2**35)]


class SilenceSpec(Model):
    """A muted problem, as it was when it was silenced.

    code, type, subject, subjectZone: identify the problem. service: to which it belongs, if any.
    severity, instances, callers: its extent; a problem that exceeds it is not muted.
    detail: of a denial, which names the refused identity.
    createdBy, comment: the author and the reason. startsAt, endsAt: in Unix seconds.
    """

    code: str = ""
    type: str = ""
    subject: str = ""
    subject_zone: str = ""
    service: str = ""
    severity: Literal["error", "warning", "unknown", "info"] = "info"
    instances: tuple[str, ...] = ()
    callers: tuple[str, ...] = ()
    detail: str = ""
    created_by: str = ""
    comment: str = ""
    starts_at: UnixSeconds = 0
    ends_at: UnixSeconds = 0


MESH_SILENCE = Kind(
    name="MeshSilence",
    scope="mesh",
    path="",
    singular="Mesh Silence",
    plural="Mesh Silences",
    spec_type=SilenceSpec,
    read_only=True,
    in_kumactl=False,
    kds=Kds.GLOBAL_TO_ZONES | Kds.ZONE_TO_GLOBAL,
)

# For the problems that belong to no mesh, such as a disconnected zone.
GLOBAL_SILENCE = Kind(
    name="GlobalSilence",
    scope="global",
    path="",
    singular="Global Silence",
    plural="Global Silences",
    spec_type=SilenceSpec,
    read_only=True,
    in_kumactl=False,
    kds=Kds.GLOBAL_TO_ZONES | Kds.ZONE_TO_GLOBAL,
)
