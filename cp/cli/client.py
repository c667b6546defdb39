"""A command's requests to the API: through whichever of the context's addresses answers.

A write carries a request id, so that sending it again through another replica after a
broken connection applies it once. A command sees its own writes: its requests carry the highest
index that it has received, so that another replica, which may be behind, waits for it.
"""

from __future__ import annotations

import logging
import ssl
import uuid
from collections.abc import Mapping
from typing import Any
from urllib.parse import urlencode

import orjson

from cp.cli.contexts import ControlPlane
from cp.cli.errors import CommandError, Unreachable, from_problem
from cp.cli.transport import Request, RequestFailed, send
from cp.http.api_response import Answer, AnswerTooLarge
from cp.http.headers import MIN_INDEX_HEADER, REQUEST_ID_HEADER

log = logging.getLogger(__name__)

# This replica could not serve the request, but another one may.
TRY_ANOTHER = (502, 503, 504)


def tls_context(control_plane: ControlPlane) -> ssl.SSLContext | None:
    """A context that verifies by the control plane's CA, by the system's, or not at all; None without HTTPS."""
    if not any(address.startswith("https:") for address in control_plane.addresses):
        return None  # reading the system's CA certificates takes a while
    try:
        context = ssl.create_default_context(cafile=control_plane.ca_cert_file or None)
        if control_plane.skip_verify:
            context.check_hostname = False
            context.verify_mode = ssl.CERT_NONE
        if control_plane.client_cert_file:
            context.load_cert_chain(control_plane.client_cert_file, control_plane.client_key_file or None)
    except (OSError, ssl.SSLError) as error:
        raise CommandError(
            f"control plane {control_plane.name!r}: cannot load its TLS files: {error}"
        ) from None
    return context


class Client:
    """The requests of one command. `call` raises CommandError for everything but success."""

    def __init__(self, control_plane: ControlPlane, *, timeout_s: float = 60.0, at: str = "") -> None:
        """at: the index or time at which every GET reads, "" for now. timeout_s: of one request, in seconds."""
        self._control_plane = control_plane
        self._at = at
        self._timeout_s = timeout_s
        self._addresses = list(control_plane.addresses)  # the one that answered last comes first
        self._index = 0
        self._tls: ssl.SSLContext | None = None

    @property
    def addresses(self) -> tuple[str, ...]:
        """Base URLs of the API, as configured."""
        return self._control_plane.addresses

    def call(
        self,
        method: str,
        path: str,
        *,
        body: Any = None,
        params: Mapping[str, str] | None = None,
        headers: Mapping[str, str] | None = None,
        missing_ok: bool = False,
    ) -> Answer:
        """Send one request. A 304 counts as success; with missing_ok, a 404 does too."""
        asked = {"at": self._at, **(params or {})} if self._at and method == "GET" else params or {}
        answer = self._call(method, path, body, asked, headers or {})
        if answer.status < 300 or answer.status == 304 or (missing_ok and answer.status == 404):
            return answer
        raise from_problem(answer.status, answer.body)

    def _call(
        self, method: str, path: str, body: Any, params: Mapping[str, str], headers: Mapping[str, str]
    ) -> Answer:
        sent = self._headers(method, headers, has_body=body is not None)
        content = None if body is None else orjson.dumps(body)
        query = ("&" if "?" in path else "?") + urlencode(params) if params else ""
        self._tls = self._tls or tls_context(self._control_plane)
        failures: list[str] = []
        unavailable: Answer | None = None
        for address in tuple(self._addresses):
            try:
                answer = send(
                    Request(method, address + path + query, sent, content), self._tls, self._timeout_s
                )
            except AnswerTooLarge as error:
                raise CommandError(f"{error}; use --size and --offset") from None
            except RequestFailed as error:
                failures.append(f"{address}: {error}")
                log.info("%s %s%s: %s", method, address, path, failures[-1])
                continue
            log.info("%s %s%s: status %d", method, address, path, answer.status)
            if answer.status not in TRY_ANOTHER:
                self._addresses.sort(key=lambda each: each != address)
                self._index = max(self._index, answer.index)
                return answer
            unavailable = answer
        if unavailable is not None:
            return unavailable
        raise Unreachable("cannot reach the control plane: " + "; ".join(failures))

    def _headers(self, method: str, given: Mapping[str, str], *, has_body: bool) -> dict[str, str]:
        """The headers of a request. Of those with the same name, in any case, the last one counts."""
        own = {"User-Agent": "raftmesh", "Accept": "*/*", **self._control_plane.headers}
        if self._control_plane.token:
            own["Authorization"] = f"Bearer {self._control_plane.token}"
        if has_body:
            own["Content-Type"] = "application/json"
        if method != "GET":
            own[REQUEST_ID_HEADER] = str(uuid.uuid4())
        if self._index:
            own[MIN_INDEX_HEADER] = str(self._index)
        return {name.title(): value for name, value in (*own.items(), *given.items())}
