"""Find hazards: retries that repeat executed requests, and timeouts that cut responses short.

Each entry of a policy's `to` or `rules` is checked after merging it with the entries that cover all of its traffic.
That needs no proxy, so a policy can be checked before its proxies exist. It misses a hazard that arises only where two
policies partly overlap. A hazard from Kuma's defaults is a warning until it is gone. One that a user has written may be
intended, so it is a warning only for the write that changes the policy.
"""

from collections.abc import Callable, Iterator, Mapping
from typing import Any, NamedTuple

from mesh.admission.default_updates import is_outdated
from mesh.admission.defaults import is_initial_timeout
from mesh.admission.kuma_defaults import (
    GATEWAY_STREAM_IDLE_TIMEOUT,
    IMPLICIT_REQUEST_TIMEOUT,
    PER_TRY_TIMEOUT,
)
from mesh.analysis.analyzers.protocols import of_destination
from mesh.analysis.codes import CODES
from mesh.analysis.status.overrides import Rivalry
from mesh.formats.durations import parse_s
from mesh.kinds.base import required
from mesh.kinds.mesh import MESH
from mesh.kinds.policy_structs import REQUESTS
from mesh.policy.elements import Element, elements_of, selects_all
from mesh.policy.matching.destination import resolve
from mesh.policy.matching.proxy import item_of
from mesh.policy.matching.targetref import find_route
from mesh.policy.values import elements
from mesh.proxies.selection import is_redirected
from mesh.reader import Reader
from mesh.resource import Resource

KINDS = ("MeshRetry", "MeshTimeout")
HAZARD_CODES = ("repeats-requests", "cuts-streams", "timeout-undercut")

# Servers commonly keep an event stream or a WebSocket alive with a message every 15 to 30 seconds.
STREAM_IDLE_MIN_S = 30

_REQUEST_TIMEOUT = "http.requestTimeout"
_STREAM_IDLE_TIMEOUT = "http.streamIdleTimeout"
_PER_TRY_TIMEOUTS = ("http.perTryTimeout", "grpc.perTryTimeout")
_KUMA_TIMEOUTS = {
    _REQUEST_TIMEOUT: IMPLICIT_REQUEST_TIMEOUT,
    _STREAM_IDLE_TIMEOUT: GATEWAY_STREAM_IDLE_TIMEOUT,
    **dict.fromkeys(_PER_TRY_TIMEOUTS, PER_TRY_TIMEOUT),
}
_METHOD = "HttpMethod"
_SAFE_METHODS = frozenset({"GET", "HEAD", "OPTIONS", "TRACE"})
# Under these conditions, a request has not reached the application.
_SAFE_CONDITIONS = frozenset({"ConnectFailure", "RefusedStream", "EnvoyRatelimited"})

type _Merged = Mapping[str, Element]
"""For each setting's path, such as "http.numRetries", the policy entry whose value is in force."""


class Hazard(NamedTuple):
    """A retry or timeout setting that can harm an application.

    Attributes:
        code: One of HAZARD_CODES.
        message: The text that follows the name of the policy or mesh, such as "cuts responses after 15s".
        is_chosen: Whether the setting only deserves advice, as a user's does. Otherwise, it is one of Kuma's defaults.
    """

    code: str
    message: str
    remedy: str
    is_chosen: bool


class Hazards:
    """Finds the retries in a mesh that repeat executed requests, and the timeouts that cut responses short.

    Args:
        rivalry: A function that takes a policy kind, and returns the precedence index of those policies in the mesh.
    """

    def __init__(self, reader: Reader, mesh: str, rivalry: Callable[[str], Rivalry]) -> None:
        self._reader = reader
        self._mesh = mesh
        self._rivalry = rivalry

    def of_policy(self, policy: Resource) -> list[Hazard]:
        """Return a policy's harmful settings, at most one per diagnostic code. Kuma's defaults go before a user's."""
        if policy.kind not in KINDS or item_of(policy).meta.shadow:
            return []
        check = self._of_retry if policy.kind == "MeshRetry" else self._of_timeout
        hazards = [
            hazard
            for element in self._rivalry(policy.kind).elements(policy)
            if self._concerns_requests(element)
            for hazard in check(element)
        ]
        by_code: dict[str, Hazard] = {}
        for hazard in sorted(hazards, key=lambda hazard: hazard.is_chosen):
            by_code.setdefault(hazard.code, hazard)
        return list(by_code.values())

    def of_mesh(self) -> Hazard | None:
        """Report that Kuma's implicit request timeout cuts the mesh's HTTP responses, or return None if it does not."""
        for policy in self._reader.list("MeshTimeout", self._mesh):
            item = item_of(policy)
            if item.meta.shadow or not selects_all(item, "Sidecar"):
                continue
            for element in elements_of(self._reader, policy):
                if element.field == "to" and element.is_broad and _REQUEST_TIMEOUT in element.settings:
                    return None
        if not self._has_implicit_timeout() or not self._has_http_calls():
            return None
        message = (
            f"cuts responses after {IMPLICIT_REQUEST_TIMEOUT}, even while they are flowing, because no MeshTimeout "
            f"sets {_REQUEST_TIMEOUT} for all calls"
        )
        return self._inherited("cuts-streams", message, _REQUEST_TIMEOUT)

    def _has_implicit_timeout(self) -> bool:
        if self._reader.list("MeshService", self._mesh) or self._reader.list("MeshGateway", self._mesh):
            return True
        # A sidecar's calls to a service tag only have it once a MeshTimeout applies to them.
        policies = self._reader.list("MeshTimeout", self._mesh)
        return any(
            element.field == "to" and _REQUEST_TIMEOUT not in element.settings
            for policy in policies
            for element in elements_of(self._reader, policy)
        )

    def _has_http_calls(self) -> bool:
        has_server = False
        has_caller = False
        for dataplane in self._reader.list("Dataplane", self._mesh):
            networking = dataplane.spec.networking
            has_server |= any(inbound.app_protocol in REQUESTS for inbound in networking.inbound)
            has_caller |= bool(networking.outbound or networking.gateway) or is_redirected(
                self._reader, dataplane
            )
            if has_server and has_caller:
                return True
        return False

    def _concerns_requests(self, element: Element) -> bool:
        if element.field != "to":
            return True
        if element.policy.meta.kind == "MeshTimeout" and not element.entry.config.get("http"):
            return False
        protocols = of_destination(self._reader, element.policy, element.entry.target)
        return not protocols or not protocols.isdisjoint(REQUESTS)

    # --- retries ---

    def _of_retry(self, element: Element) -> Iterator[Hazard]:
        merged = self._rivalry("MeshRetry").merged(element)
        if not self._is_for_safe_routes(element):
            yield from self._http_retries(element, merged)
            yield from self._grpc_retries(element, merged)
        for field in _PER_TRY_TIMEOUTS:
            # Kuma's value is reported at the MeshTimeouts that it undercuts.
            if merged.get(field) is element and not self._is_from_kuma(element, field):
                timeout = self._rivalry("MeshTimeout").merged(element).get(_REQUEST_TIMEOUT)
                if timeout is not None and not self._is_from_kuma(timeout, _REQUEST_TIMEOUT):
                    yield from self._undercut(timeout, element, field)
                    yield from self._initial_wait(timeout, element, field)

    def _initial_wait(self, timeout: Element, retry: Element, field: str) -> Iterator[Hazard]:
        """Advise an update of the defaults where the per-try timeout of a default MeshRetry still cuts responses."""
        if _is_initial(retry, field) and _is_initial(timeout, _REQUEST_TIMEOUT):
            message = f"cuts responses that begin after {retry.settings[field]}: {retry.path} sets {field}"
            yield self._inherited("cuts-streams", message, _REQUEST_TIMEOUT)._replace(is_chosen=True)

    def _http_retries(self, element: Element, merged: _Merged) -> Iterator[Hazard]:
        if not _enables_retries(element, merged, "http"):
            return
        retry_on = _value(merged, "http.retryOn") or ()
        methods = {name.removeprefix(_METHOD).upper() for name in retry_on if name.startswith(_METHOD)}
        # Envoy retries a request that has one of the methods, or else one of these headers.
        if methods and methods <= _SAFE_METHODS and not _value(merged, "http.retriableRequestHeaders"):
            return
        conditions = [name for name in retry_on if not name.startswith(_METHOD)]
        unsafe = [name for name in conditions if name not in _SAFE_CONDITIONS]
        if conditions and not unsafe:
            return
        message = (
            f"repeats unsafe requests that the application may have executed: {element.path} retries "
            f"{', '.join(sorted(methods - _SAFE_METHODS)) or 'even a POST'} "
            f"after {', '.join(unsafe) or '502, 503 and 504'}"
        )
        if retry_on:
            yield _chosen("repeats-requests", message)
        else:
            yield self._inherited("repeats-requests", message, "http.retryOn")

    def _grpc_retries(self, element: Element, merged: _Merged) -> Iterator[Hazard]:
        if not _enables_retries(element, merged, "grpc"):
            return
        message = (
            f"repeats gRPC calls that the application may have executed: {element.path} has a `grpc` section"
        )
        if self._is_outdated(element) and not _value(merged, "grpc.retryOn"):
            yield self._inherited("repeats-requests", message, "grpc.retryOn")
        else:
            remedy = "unless these calls are idempotent, remove it; the default MeshRetry retries undelivered calls"
            yield Hazard("repeats-requests", message, remedy, is_chosen=True)

    def _is_for_safe_routes(self, element: Element) -> bool:
        """Return whether a policy entry targets only MeshHTTPRoutes that match safe HTTP methods, such as GET."""
        meta = element.policy.meta
        entry = element.entry
        if entry.top["kind"] == "MeshHTTPRoute":
            route = find_route(self._reader, meta, entry.top.get("name") or "")
            routes = [route] if route else []
        elif entry.target["kind"] == "MeshHTTPRoute":
            keys = (destination.meta.key for destination in resolve(self._reader, meta, entry.target))
            routes = [item_of(required(self._reader.get(*key))) for key in keys]
        else:
            return False
        rules = (rule for route in routes for to in elements(route, "to") for rule in to.get("rules") or ())
        return all(
            match.get("method") in _SAFE_METHODS for rule in rules for match in rule.get("matches") or [{}]
        )

    # --- timeouts ---

    def _of_timeout(self, element: Element) -> Iterator[Hazard]:
        merged = self._rivalry("MeshTimeout").merged(element)
        for field in (_REQUEST_TIMEOUT, "http.maxStreamDuration", _STREAM_IDLE_TIMEOUT):
            if merged.get(field) is element:
                yield from self._cut(element, field)
        if element.field != "to":
            mesh = MESH.get(self._reader, "", self._mesh)
            has_implicit = mesh is None or not mesh.spec.is_3_0
            if has_implicit and _REQUEST_TIMEOUT not in merged and element.proxy_type == "Sidecar":
                message = (
                    f"cuts responses after {IMPLICIT_REQUEST_TIMEOUT}, even while they are flowing, because "
                    f"{element.path} sets no {_REQUEST_TIMEOUT}"
                )
                yield self._inherited("cuts-streams", message, _REQUEST_TIMEOUT)
        elif merged.get(_REQUEST_TIMEOUT) is element and not self._is_from_kuma(element, _REQUEST_TIMEOUT):
            retries = self._rivalry("MeshRetry").merged(element)
            for field in _PER_TRY_TIMEOUTS:
                # Without retries, a request timeout replaces the per-try timeout.
                if field in retries and _value(retries, field.replace("perTryTimeout", "numRetries")) != 0:
                    yield from self._undercut(element, retries[field], field)

    def _cut(self, element: Element, field: str) -> Iterator[Hazard]:
        value = element.settings[field]
        if not parse_s(value):
            return
        if field != _STREAM_IDLE_TIMEOUT:
            effect = f"cuts responses after {value}, even while they are flowing"
        elif parse_s(value) < STREAM_IDLE_MIN_S:
            effect = f"cuts streams and WebSockets that pause for {value}"
        else:
            return
        message = f"{effect}: {element.path} sets {field}"
        if self._is_from_kuma(element, field):
            yield self._inherited("cuts-streams", message, field)
        else:
            yield _chosen("cuts-streams", message)

    def _undercut(self, timeout: Element, retry: Element, field: str) -> Iterator[Hazard]:
        """Report a per-try timeout, the setting `field` of `retry`, that expires before the request timeout."""
        per_try = retry.settings[field]
        request = timeout.settings[_REQUEST_TIMEOUT]
        meta = retry.policy.meta
        # The initial per-try timeout yields to any request timeout.
        if not parse_s(per_try) or _is_initial(retry, field):
            return
        message = (
            f'times out each attempt after {per_try}: {field} of MeshRetry "{meta.display_name}" is shorter '
            f'than the {_REQUEST_TIMEOUT} of {request} of MeshTimeout "{timeout.policy.meta.display_name}"'
        )
        is_lower = parse_s(per_try) < parse_s(request)
        # With 0s, a user's own per-try timeout is the intended limit, but Kuma's is not.
        if self._is_from_kuma(retry, field) and (is_lower or not parse_s(request)):
            yield self._inherited("timeout-undercut", message, field)
        elif is_lower:
            yield _chosen("timeout-undercut", message)

    # --- Kuma's defaults ---

    def _is_outdated(self, element: Element) -> bool:
        return element.is_broad and is_outdated(required(self._reader.get(*element.policy.meta.key)))

    def _is_from_kuma(self, element: Element, field: str) -> bool:
        """Return whether a timeout belongs to a default policy that Kuma creates, and still has its original value."""
        if field not in _KUMA_TIMEOUTS:
            return False
        return parse_s(element.settings[field]) == parse_s(_KUMA_TIMEOUTS[field]) and self._is_outdated(
            element
        )

    def _inherited(self, code: str, message: str, field: str) -> Hazard:
        remedy = f"run raftmesh mesh update-defaults --mesh {self._mesh}, or set {field} yourself"
        return Hazard(code, message, remedy, is_chosen=False)


def _chosen(code: str, message: str) -> Hazard:
    return Hazard(code, message, CODES[code].remedy, is_chosen=True)


def _is_initial(element: Element, field: str) -> bool:
    meta = element.policy.meta
    return is_initial_timeout(meta.kind, meta.mesh, meta.display_name, element.settings[field])


def _value(merged: _Merged, path: str) -> Any:
    return merged[path].settings[path] if path in merged else None


def _enables_retries(element: Element, merged: _Merged, section: str) -> bool:
    """Return whether retries are enabled, and a warning about them belongs to this MeshRetry entry.

    Args:
        merged: For each setting, the entry whose value is in force for the traffic of `element`.
        section: "http" or "grpc".
    """
    if section not in element.entry.config or _value(merged, f"{section}.numRetries") == 0:
        return False
    conditions = merged.get(f"{section}.retryOn")
    if conditions is None or conditions is element:
        return True
    # The author of the conditions is warned of them, unless it has switched retries off.
    return conditions.settings.get(f"{section}.numRetries") == 0
