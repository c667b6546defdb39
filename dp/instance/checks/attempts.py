"""Make one check of the application, on this host only. Each attempt blocks its thread."""

import contextlib
import errno
import os
import pwd
import re
import signal
import socket
import ssl
import subprocess
import time
from collections.abc import Mapping, Sequence
from ipaddress import ip_address
from typing import Any, Final, NamedTuple
from urllib.parse import unquote

from dp.grpc_health import is_serving
from dp.http.client import pass_address, unverified_context
from dp.instance.applications import Application, is_local
from mesh.formats.settings import PREFIXES
from mesh.kinds.proxies.application_checks import Check, CheckUrl, parse_url

LOOPBACK: Final = "127.0.0.1"
RESPONSE_BYTES_MAX: Final = 1 << 16
_REST_S: Final = 0.1
# Only the status matters. Python's HTTP client would double the cost of a check, and has no limit for the whole time.
_STATUS: Final = re.compile(rb"(?:HTTP/1\.1 1\d\d(?>.*?\r\n\r\n))*HTTP/1\.[01] ([2-5]\d\d)", re.DOTALL)


class Outcome(NamedTuple):
    """The result of one attempt. Its text has nothing that the application wrote, which could be a secret."""

    is_good: bool
    text: str


class _Target(NamedTuple):
    """An address of this host, and the source address with which a call to it is not redirected to Envoy."""

    host: str
    source: str


class Attempts:
    """Makes the attempts of one check."""

    def __init__(self, check: Check, timeout_s: float) -> None:
        self._command = check.exec.command if check.exec is not None else ()
        self._url = parse_url(check.url) if check.url else None
        self._timeout_s = timeout_s
        self._hosts: Sequence[str] = ()
        self._accepting: _Target | None = None
        self._process: subprocess.Popen[bytes] | None = None

    def locate(self, applications: Sequence[Application], own_address: str) -> None:
        """Take the addresses of the proxy's applications and of its Dataplane, for a URL without a host."""
        if (url := self._url) is not None:
            # At another address, Envoy itself may have the application's port, and would accept the connection.
            served = [application.address for application in applications if application.port == url.port]
            self._hosts = [url.host] if url.host else served[:1] or [LOOPBACK, own_address]
            self._accepting = None

    def make(self) -> Outcome:
        """Return the outcome of one attempt."""
        try:
            return self._run() if self._url is None else self._call(self._url)
        except TimeoutError, subprocess.TimeoutExpired:
            return Outcome(False, f"no result within {self._timeout_s:g} s")
        except EOFError, ssl.SSLError:
            return Outcome(False, "no valid response")
        except OSError as error:
            return Outcome(False, os.strerror(error.errno or errno.EIO).lower())

    def cancel(self) -> None:
        """Kill the command that runs, and all that it has started."""
        if (process := self._process) is not None:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)

    def _call(self, url: CheckUrl) -> Outcome:
        deadline = time.monotonic() + self._timeout_s
        connected = self._connect(url.port)
        if connected is None:
            return Outcome(False, "its address is not one of this host")
        # The call stays on this host, whose certificate has other names.
        connection = unverified_context().wrap_socket(connected) if url.scheme == "https" else connected
        with connection:
            if url.scheme == "tcp":
                return Outcome(True, "connected")
            if url.scheme == "grpc":
                is_good = is_serving(connection, unquote(url.path[1:]))
                return Outcome(is_good, "serving" if is_good else "not serving")
            status = _get(connection, url, deadline)
        return Outcome(status < 300, f"HTTP {status}")

    def _connect(self, port: int) -> socket.socket | None:
        """Connect to the first address that accepts; None if none belongs to this host. Raises OSError."""
        if self._accepting is not None:
            with contextlib.suppress(ConnectionRefusedError):
                return self._connect_to(self._accepting, port)
        targets = [_target(host) for host in self._hosts if _is_own(host)]
        for target in targets:
            with contextlib.suppress(*([] if target is targets[-1] else [ConnectionRefusedError])):
                connection = self._connect_to(target, port)
                self._accepting = target
                return connection
        return None

    def _connect_to(self, target: _Target, port: int) -> socket.socket:
        source = (target.source, 0) if target.source else None
        return socket.create_connection((target.host, port), self._timeout_s, source)

    def _run(self) -> Outcome:
        if not self._command:
            return Outcome(False, "this host has no command for it; use --check or --dataplane-file")
        process = self._process = subprocess.Popen(
            self._command,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            cwd="/",
            # These variables may hold the proxy's token.
            env={name: value for name, value in os.environ.items() if not name.startswith(PREFIXES)},
            process_group=0,
            **_without_root(),
        )
        with process:
            try:
                status = process.wait(self._timeout_s)
            finally:
                self.cancel()
                self._process = None
        return Outcome(status == 0, f"exit status {status}")


def _get(connection: socket.socket, url: CheckUrl, deadline: float) -> int:
    """Return the status of an HTTP request. Raises OSError, and EOFError if the response is not HTTP."""
    connection.sendall(
        f"GET {url.path} HTTP/1.1\r\nHost: localhost:{url.port}\r\nConnection: close\r\n\r\n".encode()
    )
    response = b""
    while (status := _STATUS.match(response)) is None:
        if (remaining_s := deadline - time.monotonic()) <= 0:
            raise TimeoutError
        connection.settimeout(remaining_s)
        chunk = connection.recv(RESPONSE_BYTES_MAX)
        if not chunk or len(response) > RESPONSE_BYTES_MAX:
            raise EOFError
        response += chunk
    # A server logs an error if its client leaves before the end of the response. Some never close the connection.
    with contextlib.suppress(OSError):
        connection.settimeout(_REST_S)
        deadline = time.monotonic() + _REST_S
        while connection.recv(RESPONSE_BYTES_MAX) and time.monotonic() < deadline:
            pass
    return int(status[1])


def _without_root() -> Mapping[str, Any]:
    """Return the arguments with which a subprocess of root runs as `nobody`. Raises OSError."""
    if os.geteuid():
        return {}
    try:
        user = pwd.getpwnam("nobody")
    except KeyError:
        raise PermissionError(errno.EPERM, "") from None
    return {"user": user.pw_uid, "group": user.pw_gid, "extra_groups": ()}


def _is_own(host: str) -> bool:
    try:
        return is_local(Application(0, host, 1))
    except OSError, ValueError:  # it has no route, or is a host name
        return False


def _target(host: str) -> _Target:
    source = pass_address(host)
    # Only a redirected host has the source address for IPv6.
    return _Target(host, source if not ip_address(host).is_loopback and _is_own(source) else "")
