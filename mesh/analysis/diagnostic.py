"""The one type in which the control plane reports a problem, whatever shows it (ADR 91)."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Literal, get_args

from msgspec import Struct

from mesh.analysis.codes import CODES, Severity
from mesh.resource import Resource

Status = Literal["error", "warning", "unknown", "ok"]
Direction = Literal["inbound", "outbound", ""]
Subject = tuple[str, str, str, str]
"""What a diagnostic is about: its type, mesh, name and zone."""


class FailingCall(Struct, frozen=True, rename="camel"):
    """The calls from one service to another that a problem affects. All rates are per second.

    rate: of all calls. error_rate: of those that this problem makes fail. retried_rate: of the failed attempts that
    were retried. caller: empty for clients outside the mesh.
    """

    caller: str
    caller_mesh: str
    service: str
    mesh: str
    rate: float
    error_rate: float
    retried_rate: float = 0.0


class Change(Struct, frozen=True, rename="camel"):
    """The change of a resource in the commit `index`. time: RFC 3339. Proxies join and leave.

    display_name: the name that its author gave it; `name` has a suffix if it is a copy from another cluster.
    """

    index: int
    time: str
    action: Literal["created", "updated", "deleted", "joined", "left"]
    type: str
    mesh: str
    name: str
    actor: str
    undoable: bool
    display_name: str = ""


class Diagnostic(Struct, frozen=True, omit_defaults=True, rename="camel"):
    """One problem, with its remedy.

    Attributes:
        type: A kind of resource, or "Service".
        message: The rest of a sentence that begins with `name`, or for a counter with `count`.
        detail: The field at fault, the unresolved name, or the error text of Envoy or of a peer. May be empty.
        service: The service to which the problem belongs, if any.
        instances: The Dataplanes at fault, if they are known.
        since: When it began, in RFC 3339, if that is known.
        calls: The calls that it makes fail, including those further up the chain; the worst first.
        change: The change with which it began, if one fits.
        counter: The name of the counter of Envoy that shows the problem, if one does.
        count: Its value, which is the number of failures since Envoy started.
        cluster: The cluster of Envoy that is affected, if one is.
        direction: Whether the counter is of calls that the proxy receives, or sends.
        overridden_by: The names of the policies that take precedence; KIND/NAME for those of another kind.
    """

    severity: Severity
    code: str
    type: str
    mesh: str
    name: str
    zone: str
    message: str
    detail: str
    remedy: str
    service: str = ""
    instances: tuple[str, ...] = ()
    since: str = ""
    calls: tuple[FailingCall, ...] = ()
    change: Change | None = None
    counter: str = ""
    count: int = 0
    cluster: str = ""
    direction: Direction = ""
    overridden_by: tuple[str, ...] = ()


class Diagnostics(Struct, frozen=True):
    """A list of diagnostics in a response of the API. `total` also counts those that the list has no room for."""

    total: int
    items: list[Diagnostic]


class Diagnosis(Diagnostics, frozen=True):
    """All problems at `time` (RFC 3339). status: the worst severity among them, or "ok" if there are none."""

    status: Status
    time: str


def diagnostic(
    code: str,
    subject: Subject,
    message: str,
    detail: str = "",
    service: str = "",
    instances: tuple[str, ...] = (),
) -> Diagnostic:
    """Return a diagnostic with the severity and remedy that CODES has for its code."""
    severity, remedy = CODES[code]
    return Diagnostic(severity, code, *subject, message, detail, remedy, service, instances)


def about(resource: Resource, code: str, message: str, detail: str = "") -> Diagnostic:
    """Return a diagnostic whose subject is a resource."""
    # A Mesh counts as part of itself, so that only the users of that mesh see its diagnostics.
    mesh = resource.name if resource.kind == "Mesh" else resource.mesh
    return diagnostic(code, (resource.kind, mesh, resource.name, resource.zone), message, detail)


def by_urgency(diagnostics: Iterable[Diagnostic]) -> list[Diagnostic]:
    """Return the diagnostics by severity, and then in the order of CODES."""
    ranks = {code: rank for rank, code in enumerate(CODES)}
    return sorted(diagnostics, key=lambda each: (get_args(Severity).index(each.severity), ranks[each.code]))
