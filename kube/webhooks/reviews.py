"""The requests and responses of admission webhooks, and their form as AdmissionReview (admission.k8s.io/v1). Pure."""

import base64
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from typing import Any, Literal

import msgspec

from kube.api.objects import Fields
from raftmesh_base.json_types import Json

WARNINGS_MAX = 50
MESSAGE_CHARS_MAX = 8_192
_REASONS = {
    400: "BadRequest",
    403: "Forbidden",
    404: "NotFound",
    429: "TooManyRequests",
    500: "InternalError",
    503: "ServiceUnavailable",
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Request:
    """An admission request from the API server.

    Attributes:
        namespace: "" for kinds of the cluster.
        object: As it will be stored; empty for a deletion.
        old_object: As it is stored; empty for a creation.
        is_verified: The client has presented a certificate of `admissionServer.clientCaFile`. Otherwise, anybody who
            can reach the port may have made up the request.
    """

    operation: Literal["CREATE", "UPDATE", "DELETE", "CONNECT"] = "CREATE"
    kind: str = ""
    namespace: str = ""
    object: Json = field(default_factory=dict)
    old_object: Json = field(default_factory=dict)
    user: str = ""
    is_verified: bool = False


@dataclass(frozen=True, slots=True)
class Response:
    """An admission response.

    Attributes:
        code: 200 allows the request. Any other HTTP status denies it, with the message.
        patch: JSON Patch operations (RFC 6902).
    """

    code: int = 200
    message: str = ""
    warnings: Sequence[str] = ()
    patch: Sequence[Json] = ()


type Handler = Callable[[Request], Awaitable[Response]]


class _Kind(Fields, frozen=True):
    kind: str


class _User(Fields, frozen=True):
    username: str = ""


class _Manager(Fields, frozen=True):
    fields_v1: dict[str, dict[str, dict[str, Any]]] | None = None


class _Metadata(Fields, frozen=True):
    """The metadata fields whose types are validated before a handler runs."""

    name: str = ""
    namespace: str = ""
    labels: dict[str, str] | None = None
    annotations: dict[str, str] | None = None
    owner_references: list[dict[str, Any]] | None = None
    managed_fields: list[_Manager] | None = None


class _Request(Fields, frozen=True):
    uid: str
    kind: _Kind
    operation: Literal["CREATE", "UPDATE", "DELETE", "CONNECT"]
    namespace: str = ""
    user_info: _User = _User()
    object: dict[str, Any] | None = None
    old_object: dict[str, Any] | None = None


class _Review(Fields, frozen=True):
    request: _Request


class _Head(Fields, frozen=True):
    uid: str
    namespace: str = ""


class _ReviewHead(Fields, frozen=True):
    request: _Head


def head_of(raw: bytes) -> tuple[str, str]:
    """Return the uid and the namespace of an AdmissionReview, without decoding its objects. Raises DecodeError."""
    head = msgspec.json.decode(raw, type=_ReviewHead).request
    return head.uid, head.namespace[:63]


def decode_review(review: object, *, is_verified: bool) -> tuple[str, Request]:
    """Return the uid and the request of an AdmissionReview. Raises msgspec.ValidationError."""
    sent = msgspec.convert(review, _Review).request
    needed = {"CREATE": [sent.object], "UPDATE": [sent.object, sent.old_object], "DELETE": [sent.old_object]}
    for obj in needed.get(sent.operation, ()):
        msgspec.convert((obj or {}).get("metadata"), _Metadata)
    return sent.uid, Request(
        operation=sent.operation,
        kind=sent.kind.kind,
        namespace=sent.namespace,
        object=sent.object or {},
        old_object=sent.old_object or {},
        user=sent.user_info.username,
        is_verified=is_verified,
    )


def encode_review(uid: str, response: Response) -> Json:
    """Encode a webhook's verdict, patch and warnings as the AdmissionReview to return to the API server."""
    body: Json = {"uid": uid, "allowed": response.code == 200}
    if response.code != 200:
        # With the reason Invalid, kubectl would print the causes instead of the message.
        reason = {"reason": _REASONS[response.code]} if response.code in _REASONS else {}
        body["status"] = {"code": response.code, "message": response.message[:MESSAGE_CHARS_MAX], **reason}
    elif response.patch:
        patch = base64.b64encode(msgspec.json.encode(response.patch)).decode()
        body |= {"patchType": "JSONPatch", "patch": patch}
    if warnings := list(dict.fromkeys(map(_one_line, response.warnings))):
        more = len(warnings) - WARNINGS_MAX
        body["warnings"] = warnings[:WARNINGS_MAX] + [f"and {more} more warnings"] * (more > 0)
    return {"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": body}


def _one_line(warning: str) -> str:
    """Truncate a warning and blank its control characters, for which the API server would drop it."""
    return "".join(char if char.isprintable() else " " for char in warning[:MESSAGE_CHARS_MAX])
