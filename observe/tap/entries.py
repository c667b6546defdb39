"""Parses a proxy's access log entries into TappedRequests. Pure.

The proxy may lie, and callers choose methods and paths. So the name of the proxy comes from its token and the names of
services from the view; all other text is cut, and made printable.
"""

from __future__ import annotations

import re
import time

from mesh.documents.json_form import rfc3339
from mesh.kinds.proxies.dataplane import DATAPLANE
from mesh.view import View
from observe.tap.messages import printable
from observe.traffic.names import NamesCache, inbound_at, source_of
from raftmesh_api.inspection import STATUS_MAX, TEXT_CHARS_MAX, TappedRequest
from xds.envoy.messages.tap import FIELDS

_NAMES = ("direction", *FIELDS)
_NUMBER = re.compile(r"\d{1,12}(?:\.\d{1,3})?", re.ASCII)
# Parameters of a path, such as the id of a session, are as private as a query.
_PATH_END = re.compile(rb"[?#;]")
_AGE_MAX_S = 7 * 86_400
# By Envoy's response flag, in the order in which they explain most.
_REASONS = {
    "UH": "no healthy endpoint",
    "NR": "no route",
    "NC": "unknown destination",
    "UO": "circuit breaker open",
    "RL": "rate limited",
    "FI": "fault injected",
    "UT": "timeout",
    "SI": "idle timeout",
    "UF": "connection failed",
    "UC": "connection closed",
    "UR": "request reset",
    "UPE": "protocol error",
    "DPE": "invalid request",
    "DC": "caller gave up",
    "DR": "caller gave up",
    "URX": "retries exhausted",
}


class EntryReader:
    """Parses the tap entries of one Dataplane.

    Args:
        service: The service whose inbounds are tapped, if the proxy serves several.
    """

    def __init__(self, view: View, names: NamesCache, mesh: str, name: str, service: str) -> None:
        self._proxy = DATAPLANE.get(view, mesh, name)
        self._source = None if self._proxy is None else source_of(self._proxy)
        self._names = names
        self._service = service

    def read(self, entry: bytes) -> TappedRequest | None:
        """Parse an entry. Returns None if it is malformed, or belongs to another service."""
        *lines, path = entry.split(b"\n", len(_NAMES) - 1)
        if self._proxy is None or len(lines) != len(_NAMES) - 1:
            return None
        fields = {
            name: "" if line == b"-" else printable(line) for name, line in zip(_NAMES, lines, strict=False)
        }
        is_inbound = fields["direction"] == "inbound"
        if (ends := self._inbound(fields) if is_inbound else self._outbound(fields)) is None:
            return None
        now, began = time.time(), _number(fields["time"])
        status, grpc_status = int(_number(fields["status"])), int(_number(fields["grpc_status"]))
        return TappedRequest(
            time=rfc3339(int(1000 * (began if abs(now - began) < _AGE_MAX_S else now))),
            proxy=printable(self._proxy.name),
            direction="inbound" if is_inbound else "outbound",
            caller=printable(ends[0]),
            destination=printable(ends[1]),
            address=fields["downstream" if is_inbound else "upstream"],
            method=fields["method"][:32],
            path="" if path == b"-" else printable(_PATH_END.split(path[:TEXT_CHARS_MAX])[0]),
            status=status if status <= STATUS_MAX else 0,
            grpc_status=min(grpc_status, 16) if fields["grpc_status"] else None,
            duration_ms=min(_number(fields["duration_us"]) / 1000 or _number(fields["duration_ms"]), 1e12),
            reason=_reason(fields),
        )

    def _inbound(self, fields: dict[str, str]) -> tuple[str, str] | None:
        if self._proxy is None or self._source is None:
            return None
        inbound = inbound_at(self._proxy, self._source, fields["local"].rpartition(":")[2], "")
        if inbound is None or (inbound.name != self._service and self._service in self._proxy.spec.services):
            return None
        identity = fields["peer"].partition(",")[0]
        caller = identity.rpartition("/")[2] or fields["downstream"].rpartition(":")[0].strip("[]")
        return caller, str(inbound)

    def _outbound(self, fields: dict[str, str]) -> tuple[str, str] | None:
        if self._source is None:
            return None
        target = self._names.target(self._source.mesh, fields["cluster"], "")
        return self._source.name, fields["upstream"] if target is None else str(target)


def _number(text: str) -> float:
    return float(text) if _NUMBER.fullmatch(text) else 0.0


def _reason(fields: dict[str, str]) -> str:
    if fields["details"].startswith("rbac_access_denied"):
        return "denied by permissions"
    flags = fields["flags"].split(",")
    return next((reason for flag, reason in _REASONS.items() if flag in flags), "")
