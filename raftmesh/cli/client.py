"""A command's requests to the API: through whichever of the context's addresses answers.

A write carries a request id, so that sending it again through another replica after a
broken connection applies it once. A command sees its own writes: its requests carry the highest
index that it has received, so that another replica, which may be behind, waits for it.
"""

from __future__ import annotations

import logging
import ssl
import sys
import uuid
from collections.abc import Mapping
from functools import cache
from typing import Any, NamedTuple
from urllib.parse import urlencode, urlsplit

import orjson

from cp.net.api_response import Answer, AnswerTooLarge
from cp.net.headers import MIN_INDEX_HEADER, REQUEST_ID_HEADER
from mesh.formats.urls import is_confidential
from raftmesh.cli.contexts import ControlPlane
from raftmesh.cli.errors import CommandError, Unreachable, from_problem
from raftmesh.cli.transport import Request, RequestFailed, local_access, send

log = logging.getLogger(__name__)

# This replica could not serve the request, but another one may.
TRY_ANOTHER = (502, 503, 504)
_DEFAULT_HEADERS = {"User-Agent": "raftmesh", "Accept": "*/*"}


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


class Target(NamedTuple):
    """Where one request goes. url: the base URL. headers: with the credential. problem: why there is no local token."""

    url: str
    headers: Mapping[str, str]
    problem: str = ""

    def error(self, status: int, body: Any) -> CommandError:
        """The error for a response; if access was denied for lack of the local token, with the remedy."""
        error = from_problem(status, body)
        if self.problem and status in (401, 403):
            error.args = (f"{error if status == 403 else 'Authentication required'}: {self.problem}",)
        return error


def target_of(
    control_plane: ControlPlane, address: str, tls: ssl.SSLContext | None, timeout_s: float
) -> Target:
    """The context's credential for one of its addresses; without one, the local token of a replica on this machine.

    Call this before each request: meanwhile, another program may have taken the port. Raises RequestFailed.
    """
    headers = {name.title(): value for name, value in control_plane.headers.items()}
    if control_plane.token:
        headers["Authorization"] = f"Bearer {control_plane.token}"
    if "Authorization" in headers and not is_confidential(address):
        _warn_of_plain_text(urlsplit(address).hostname or "")
    if "Authorization" in headers or control_plane.client_cert_file or "@" in urlsplit(address).netloc:
        return Target(address, headers)
    url, token, problem = local_access(address, tls, timeout_s)
    return Target(url, headers | ({"Authorization": f"Bearer {token}"} if token else {}), problem)


@cache  # once for each host
def _warn_of_plain_text(host: str) -> None:
    remedy = "use https (port 5682) with --ca-cert-file"
    print(
        f"Warning: the token is sent to {host} in plain text, which the network can read; {remedy}",
        file=sys.stderr,
    )


class Client:
    """The requests of one command. `call` raises CommandError for everything but success."""

    def __init__(self, control_plane: ControlPlane, *, timeout_s: float = 60.0, at: str = "") -> None:
        """at: the index or time at which every GET reads, "" for now. timeout_s: of one request, in seconds."""
        self._control_plane = control_plane
        self._at = at
        self._timeout_s = timeout_s
        self._addresses = list(control_plane.addresses)  # the one that answered last comes first
        self._index = 0
        self._target = Target(self._addresses[0], {})  # of the last response
        self._tls: ssl.SSLContext | None = None

    @property
    def addresses(self) -> tuple[str, ...]:
        """Base URLs of the API, as configured."""
        return self._control_plane.addresses

    @property
    def last_url(self) -> str:
        """The base URL of the last response."""
        return self._target.url

    @property
    def has_token(self) -> bool:
        """Whether the last request had a token."""
        return self._target.headers.get("Authorization", "").startswith("Bearer ")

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
        raise self._target.error(answer.status, answer.body)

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
                target = target_of(self._control_plane, address, self._tls, self._timeout_s)
                request = Request(
                    method, target.url + path + query, {**_DEFAULT_HEADERS, **target.headers, **sent}, content
                )
                answer, self._target = send(request, self._tls, self._timeout_s), target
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
        """The headers of a request, which replace those of the context with the same name, in any case."""
        own = {}
        if has_body:
            own["Content-Type"] = "application/json"
        if method != "GET":
            own[REQUEST_ID_HEADER] = str(uuid.uuid4())
        if self._index:
            own[MIN_INDEX_HEADER] = str(self._index)
        return {name.title(): value for name, value in (*own.items(), *given.items())}
