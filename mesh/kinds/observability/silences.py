"""The stored form of silences. They are kinds so that KDS syncs them; only `/silences` writes them."""

from typing import Annotated, Literal

from msgspec import Meta

from mesh.kinds.base import Kds, Kind, Model

# The upper bound keeps a copy from another cluster from having a time that cannot be formatted.
UnixSeconds = Annotated[int, Meta(ge=0, le=2**35)]


class SilenceSpec(Model):
    """A silenced problem, with its extent at the time when it was silenced.

    The silence does not cover the problem once it exceeds the recorded severity, instances or callers.

    Attributes:
        code: The problem's code.
        type: The type of the problem's subject.
        subject: The name of the problem's subject.
        subject_zone: The zone of the problem's subject.
        service: The service to which the problem belongs, if any.
        severity: The problem's severity.
        instances: The affected instances.
        callers: The affected callers.
        detail: For denied traffic, the text that names the refused identity.
        created_by: The user who created the silence.
        comment: The reason that the user gave.
        starts_at: When the silence starts, in Unix seconds.
        ends_at: When the silence ends, in Unix seconds.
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
    spec_type=SilenceSpec,
    read_only=True,
    in_kumactl=False,
    kds=Kds.GLOBAL_TO_ZONES | Kds.ZONE_TO_GLOBAL,
)
