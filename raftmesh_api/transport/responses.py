"""A response of our own HTTP API, and the limits of its clients (raftmesh/client, raftmesh/demo/client.py)."""

import ssl
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

import msgspec

from raftmesh_api.headers import INDEX_HEADER

RESPONSE_BYTES_MAX = 256 << 20
EVENT_BYTES_MAX = 64 << 20  # one commit is one line
READ_BYTES = 1 << 16
CONNECT_S = 5.0  # short, so that an address that drops packets leaves time for the others

# The results of OpenSSL's verification (X509_V_ERR_…).
_WRONG_TIME = (9, 10)
WRONG_NAME = (62, 64)


class ResponseTooLarge(Exception):
    """The response has more than RESPONSE_BYTES_MAX bytes."""


@dataclass(frozen=True, slots=True)
class ApiResponse:
    """An HTTP response from the API. `body` is the decoded JSON, or the text if it is not JSON."""

    status: int
    body: Any
    headers: Mapping[str, str]

    @property
    def index(self) -> int:
        """The log index of the write, or of the view that was read; 0 if the response has none."""
        written = self.headers.get(INDEX_HEADER, "")
        return int(written) if written.isdecimal() else 0


@dataclass(frozen=True, slots=True)
class Event:
    """One server-sent event.

    Attributes:
        name: The event type. For a watch, it is "snapshot", "commit", "bookmark" or "compacted".
        index: The event's `id` field. For a watch, it is a log index.
        data: The payload, as JSON text.
    """

    name: str
    index: int
    data: str


class EventReader:
    """Parses a stream of server-sent events. An event is complete when its empty line has arrived."""

    def __init__(self) -> None:
        self._fields: dict[str, str] = {}
        self._line = bytearray()

    def feed(self, data: bytes) -> list[Event]:
        """Return the events that `data` completes. Raises ValueError if one is invalid or too large."""
        complete = []
        *ended, rest = data.split(b"\n")
        for part in ended:
            name, _, value = (self._line + part).decode().partition(": ")
            self._line.clear()
            if name in ("event", "id", "data"):
                self._fields[name] = value
            elif not name and len(self._fields) == 3:
                complete.append(Event(self._fields["event"], int(self._fields["id"]), self._fields["data"]))
                self._fields = {}
        self._line += rest
        if len(self._line) > EVENT_BYTES_MAX:
            raise ValueError(f"event: exceeds the limit of {EVENT_BYTES_MAX} bytes")
        return complete


def check_size(content: bytearray) -> None:
    """Raise ResponseTooLarge if what has been read of a body exceeds the limit."""
    if len(content) > RESPONSE_BYTES_MAX:
        raise ResponseTooLarge(f"response: exceeds the limit of {RESPONSE_BYTES_MAX} bytes")


def decoded_body(content: bytearray) -> Any:
    """Return the body as JSON, or as text if it is not JSON."""
    try:
        return msgspec.json.decode(content)
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        return content.decode(errors="replace")


def certificate_problem(error: ssl.SSLCertVerificationError) -> str:
    """Return why a server's certificate was not accepted, and what to do."""
    if error.verify_code in WRONG_NAME:
        remedy = (
            "use an address that the certificate is valid for; `raftmesh doctor` on the replica lists them"
        )
    elif error.verify_code in _WRONG_TIME:
        remedy = "renew the certificate, or correct the clock of this host"
    else:
        remedy = (
            "specify its CA with --ca-cert-file or RAFTMESH_CP_CA_CERT_FILE: the cluster's ca.pem, or tls/server.pem "
            "in the data directory of a single replica"
        )
    return f"cannot verify the server's certificate ({error.verify_message.rstrip('.')}); {remedy}"
