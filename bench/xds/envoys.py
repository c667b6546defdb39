"""Thousands of simulated Envoys in one process: the load of the xDS benchmark.

    python -m bench.xds.envoys PORT NODE_PREFIX [--ack-only | SECRET...]

Like Envoy, each has one HTTP/2 connection with one delta ADS stream; all share one epoll. Each subscribes
in Envoy's order (clusters and listeners by wildcard, then the endpoints and routes that they refer to),
acknowledges every response, and keeps names and versions, which it presents when it reconnects. Commands
are lines on stdin:

    connect A B    proxies A..B-1 connect
    reconnect      all close their connections, then all connect again at once

SECRET...: names of secrets to which all subscribe. --ack-only: send one request at the beginning, then only
ACKs: the client of the bare server.
"""

import os
import resource
import select
import socket
import struct as structs
import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any

from hpack import Encoder, NeverIndexedHeaderTuple

from chaos.fake_envoy import references
from chaos.proxy_nodes import OWN
from mesh.proxies.capabilities import EMBEDDED_DNS
from tests.support.xds import frames as wire
from tests.support.xds.ads_frames import HEADERS, SETTINGS
from tests.support.xds.frames import Frames, Messages, field, fields, frame, grpc_message, payload
from xds.limits import FRAME_BYTES
from xds.proto import serialize, struct
from xds.server import stat_reports
from xds.types import CLUSTER, ENDPOINT, LISTENER, ROUTE, SECRET

READ_BYTES = 1 << 18


def opening(token: str = "", headers: bytes = HEADERS) -> bytes:
    """The frames that open a connection and its stream. headers: in HPACK; by default those of delta ADS."""
    return (
        wire.PREFACE
        + frame(wire.SETTINGS, 0, 0, SETTINGS)
        + frame(wire.WINDOW_UPDATE, 0, 0, structs.pack(">I", wire.WINDOW_MAX - 65535))
        + frame(wire.HEADERS, wire.END_HEADERS, 1, headers + _unindexed({"authorization": token}))
    )


def _unindexed(headers: Mapping[str, str]) -> bytes:
    """Encode the headers that have a value, without adding them to the HPACK table."""
    given = [NeverIndexedHeaderTuple(name, value) for name, value in headers.items() if value]
    return Encoder().encode(given, huffman=False)


def request(
    type_url: str,
    *,
    node: bytes = b"",
    subscribe: Iterable[str] = (),
    unsubscribe: Iterable[str] = (),
    versions: dict[str, bytes] | None = None,
    nonce: bytes = b"",
) -> bytes:
    """The DATA frames with a DeltaDiscoveryRequest."""
    parts = [field(1, node)] if node else []
    parts.append(field(2, type_url.encode()))
    parts += [field(3, name.encode()) for name in subscribe]
    parts += [field(4, name.encode()) for name in unsubscribe]
    for name, version in (versions or {}).items():
        parts.append(field(5, field(1, name.encode()) + field(2, version)))
    if nonce:
        parts.append(field(6, nonce))
    data = grpc_message(b"".join(parts))
    return b"".join(
        frame(wire.DATA, 0, 1, data[at : at + FRAME_BYTES]) for at in range(0, len(data), FRAME_BYTES)
    )


class Envoy:
    """One simulated proxy; it keeps its resources when it reconnects.

    Args:
        metadata: Replaces the node metadata of our runner.

    Attributes:
        node: Its encoded envoy.config.core.v3.Node.
    """

    def __init__(
        self,
        node_id: str,
        ack_only: bool,
        secrets: set[str],
        token: str = "",
        features: Sequence[str] = (),
        *,
        metadata: Mapping[str, Any] | None = None,
    ) -> None:
        self._opening = opening(token)
        self._node_id = node_id
        self._token = token
        # Without a port for DNS, Kuma sends no names.
        dns = {"dataplane.dns.port": "15053"} if EMBEDDED_DNS in features else {}
        encoded = serialize(struct(metadata or OWN.announcing(*features).metadata | dns))
        self.node = field(1, node_id.encode()) + field(2, b"bench") + field(3, encoded)
        self._ack_only = ack_only
        self.responses = 0
        self.on_response: Callable[[bytes], None] = lambda message: None
        self._versions: dict[str, dict[str, bytes]] = {}
        self._subscribed: dict[str, set[str]] = {ENDPOINT: set(), ROUTE: set(), SECRET: secrets}
        self._references: dict[tuple[str, str], tuple[tuple[str, str], ...]] = {}
        self._frames, self._messages = Frames(), Messages()

    def hello(self) -> bytes:
        """The first bytes of a new connection."""
        self._frames, self._messages = Frames(), Messages()
        self._hpack = Encoder()
        self._report_stream = 0
        self._reports_alone = False
        first = request(CLUSTER, node=self.node, versions=self._versions.get(CLUSTER))
        if self._ack_only:
            return self._opening + first
        rest = request(LISTENER, versions=self._versions.get(LISTENER))
        for type_url, names in self._subscribed.items():
            if names:
                rest += request(type_url, subscribe=sorted(names), versions=self._versions.get(type_url))
        return self._opening + first + rest

    def report(self, statistics: bytes, interval_s: float) -> bytes:
        """Return the frames with which our runner sends encoded statistics.

        The reports share a call. A build that ends it after one report has a runner that makes a call for each.
        """
        head = b""
        if self._reports_alone or not self._report_stream:
            self._report_stream = self._report_stream + 2 if self._report_stream else 3
            head = frame(
                wire.HEADERS, wire.END_HEADERS, self._report_stream, self._report_headers(interval_s)
            )
        # gRPC's library sends two small window updates with a report. Only the connection's window has room here.
        windows = 2 * frame(wire.WINDOW_UPDATE, 0, 0, structs.pack(">I", 1))
        flags = wire.END_STREAM if self._reports_alone else 0
        return head + windows + frame(wire.DATA, flags, self._report_stream, grpc_message(statistics))

    def _report_headers(self, interval_s: float) -> bytes:
        # gRPC's library keeps only its own headers in the HPACK table, and uses no Huffman code.
        indexed = {
            ":path": stat_reports.METHOD,
            ":authority": "bench",
            ":method": "POST",
            ":scheme": "https",
            "content-type": "application/grpc",
            "te": "trailers",
            "grpc-accept-encoding": "identity, deflate, gzip",
            "user-agent": "grpc-python-asyncio",
        }
        repeated = {
            stat_reports.NODE_HEADER: self._node_id,
            stat_reports.TYPE_HEADER: "dataplane",
            stat_reports.INTERVAL_HEADER: f"{interval_s:g}",
            "authorization": self._token,
        }
        return self._hpack.encode(indexed.items(), huffman=False) + _unindexed(repeated)

    def forget_one(self, type_url: str) -> None:
        """Drop one resource, so that the next stream has to send it."""
        self._versions[type_url].popitem()

    def count(self, type_url: str) -> int:
        """The number of resources of a type that it has."""
        return len(self._versions.get(type_url, ()))

    def receive(self, data: bytes) -> bytes:
        """The answers to what has arrived. Raises ConnectionError if the server ended the stream."""
        out = []
        for kind, flags, stream, body in self._frames.feed(data):
            if stream > 1:  # the response to a report
                if kind == wire.RESET and any(body):
                    raise ConnectionError(f"the server reset the call of a report: {body!r}")
                self._reports_alone |= kind == wire.HEADERS and bool(flags & wire.END_STREAM)
                continue
            if kind == wire.DATA:
                out += [self._answer(each) for each in self._messages.feed(payload(flags, body))]
            elif kind == wire.SETTINGS and not flags & wire.ACK:
                out.append(frame(wire.SETTINGS, wire.ACK, 0))
            elif kind == wire.PING and not flags & wire.ACK:
                out.append(frame(wire.PING, wire.ACK, 0, body))
            elif kind in (wire.RESET, wire.GOAWAY) or (kind == wire.HEADERS and flags & wire.END_STREAM):
                raise ConnectionError(f"the server ended the stream: {body!r}")
        return b"".join(out)

    def _answer(self, message: bytes) -> bytes:
        self.responses += 1
        self.on_response(message)
        type_url, nonce = "", b""
        resources: list[bytes] = []
        removed: list[str] = []
        for number, value in fields(message):
            match number:
                case 2:
                    resources.append(value)
                case 4:
                    type_url = value.decode()
                case 5:
                    nonce = value
                case 6:
                    removed.append(value.decode())
        if self._ack_only:
            return request(type_url, nonce=nonce)
        follow = self._apply(type_url, resources, removed)
        return b"".join(follow) + request(type_url, nonce=nonce)

    def _apply(self, type_url: str, resources: list[bytes], removed: list[str]) -> list[bytes]:
        versions = self._versions.setdefault(type_url, {})
        changed = False
        for each in resources:
            found = dict(fields(each))  # Resource: version 1, resource 2, name 3
            name = found[3].decode()
            versions[name] = found.get(1, b"")
            if type_url in (CLUSTER, LISTENER):
                refers = references(type_url, dict(fields(found[2])).get(2, b""))
                changed |= self._references.get((type_url, name), ()) != refers
                self._references[type_url, name] = refers
        for name in removed:
            versions.pop(name, None)
            changed |= bool(self._references.pop((type_url, name), ()))
        return self._follow() if changed else []

    def _follow(self) -> list[bytes]:
        """Subscribe to the resources that others refer to now, and unsubscribe from the rest."""
        wanted: dict[str, set[str]] = {ENDPOINT: set(), ROUTE: set()}
        for refers in self._references.values():
            for type_url, name in refers:
                wanted.setdefault(type_url, set()).add(name)
        out = []
        for type_url, now in wanted.items():
            before = self._subscribed.get(type_url, set())
            if now != before:
                out.append(request(type_url, subscribe=sorted(now - before), unsubscribe=before - now))
                for name in before - now:
                    self._versions.get(type_url, {}).pop(name, None)
                self._subscribed[type_url] = now
        return out


class Load:
    """All Envoys of this process on one epoll."""

    def __init__(self, port: int, prefix: str, ack_only: bool, secrets: Iterable[str]) -> None:
        self._port, self._prefix, self._ack_only = port, prefix, ack_only
        self._secrets = frozenset(secrets)
        self._poll = select.epoll()
        self._envoys: dict[int, Envoy] = {}
        self._open: dict[int, tuple[Envoy, socket.socket]] = {}
        self._commands = b""

    def run(self) -> None:
        """Run until stdin is closed."""
        self._poll.register(0, select.EPOLLIN)
        while True:
            for fd, _ in self._poll.poll():
                if fd:
                    self._read(fd)
                elif not self._command():
                    return

    def _command(self) -> bool:
        data = os.read(0, READ_BYTES)
        *lines, self._commands = (self._commands + data).split(b"\n")
        for words in map(bytes.split, lines):
            if words[0] == b"connect":
                for number in range(int(words[1]), int(words[2])):
                    self._connect(number)
            else:
                self._reconnect()
        return bool(data)

    def _connect(self, number: int) -> None:
        envoy = self._envoys.get(number)
        if envoy is None:
            envoy = self._envoys[number] = Envoy(
                f"{self._prefix}{number}", self._ack_only, set(self._secrets)
            )
        wire_ = socket.create_connection(("127.0.0.1", self._port))
        wire_.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        wire_.sendall(envoy.hello())
        self._open[wire_.fileno()] = (envoy, wire_)
        self._poll.register(wire_.fileno(), select.EPOLLIN)

    def _reconnect(self) -> None:
        for fd, (_, wire_) in self._open.items():
            self._poll.unregister(fd)
            wire_.close()
        self._open.clear()
        for number in list(self._envoys):
            self._connect(number)

    def _read(self, fd: int) -> None:
        if fd not in self._open:
            return  # closed by a command in the same event-loop iteration
        envoy, wire_ = self._open[fd]
        data = wire_.recv(READ_BYTES)
        if not data:
            raise ConnectionError("the server closed a connection")
        answers = envoy.receive(data)
        if answers:
            wire_.sendall(answers)


def open_many_files() -> None:
    """Raise the soft limit of file descriptors to the hard one, because each proxy needs a socket."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))


if __name__ == "__main__":
    open_many_files()
    named = set(sys.argv[3:])
    Load(int(sys.argv[1]), sys.argv[2], "--ack-only" in named, named - {"--ack-only"}).run()
