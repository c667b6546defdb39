"""A client and a server that stream in both directions, until one of them ends the call in a given way.

    endings.py server PROTOCOL PORT
    endings.py client PROTOCOL PORT HOST REPORTS SIDE-ENDING ...

SIDE (client or server) plays the function ENDING. For each call, the reader adds a line to a file in REPORTS.
Libraries hide how a socket was closed, so both use blocking sockets.
"""

import contextlib
import fcntl
import json
import socket
import struct
import subprocess
import sys
import termios
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import h2.config
import h2.connection
import h2.errors
import h2.events

CALLS = 20
PATIENCE_S = 60
LAST_BYTES = b"x" * 20_000


class Ended(Exception):
    """Nothing more will arrive. The message says why."""


class Tcp:
    """A stream of bytes in each direction. The subclasses carry it in a request and its response."""

    def __init__(self, connection):
        connection.settimeout(PATIENCE_S)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.socket = connection
        self.input = connection.makefile("rb")

    def open(self):
        """Begin a call as the client."""

    def accept(self):
        """Begin a call as the server."""

    def send(self, data):
        self.socket.sendall(data)

    def finish(self):
        """End this direction in the way of the protocol."""
        self.socket.shutdown(socket.SHUT_WR)

    def receive(self):
        """Return some bytes. Raises Ended and ConnectionError."""
        if data := self.input.read1():
            return data
        raise Ended("end")

    def close(self):
        self.input.close()
        self.socket.close()

    def line(self):
        if line := self.input.readline():
            return line.strip()
        raise Ended("closed")

    def skip_headers(self):
        while self.line():
            pass


class WebSocket(Tcp):
    """After the handshake, proxies do not look at frames, so there are none."""

    UPGRADE = b"Connection: Upgrade\r\nUpgrade: websocket\r\n\r\n"

    def open(self):
        self.send(b"GET / HTTP/1.1\r\nHost: app\r\n" + self.UPGRADE)
        self.skip_headers()

    def accept(self):
        self.skip_headers()
        self.send(b"HTTP/1.1 101 Switching Protocols\r\n" + self.UPGRADE)


class Http1(Tcp):
    CHUNKED = b"Transfer-Encoding: chunked\r\n\r\n"

    def open(self):
        self.socket.sendall(b"POST / HTTP/1.1\r\nHost: app\r\n" + self.CHUNKED)
        self.skip_headers()

    def accept(self):
        self.skip_headers()
        self.socket.sendall(b"HTTP/1.1 200 OK\r\n" + self.CHUNKED)

    def send(self, data):
        self.socket.sendall(b"%x\r\n%s\r\n" % (len(data), data))

    def finish(self):
        self.send(b"")

    def receive(self):
        data = self.input.read(int(self.line(), 16))
        self.line()
        if not data:
            raise Ended("end")
        return data


class Http2(Tcp):
    FRAME_BYTES = 16_384
    state = None

    def open(self):
        self.start(client_side=True)
        self.stream = 1
        headers = {":method": "POST", ":scheme": "http", ":authority": "app", ":path": "/"}
        self.state.send_headers(self.stream, headers.items())

    def accept(self):
        if self.state is None:
            self.start(client_side=False)
        requests = (event for event in self.events if isinstance(event, h2.events.RequestReceived))
        self.stream = next(requests).stream_id
        self.state.send_headers(self.stream, [(":status", "200")])

    def start(self, client_side):
        self.state = h2.connection.H2Connection(h2.config.H2Configuration(client_side))
        self.state.initiate_connection()
        self.state.increment_flow_control_window(1 << 30)
        self.events = self.read_events()

    def read_events(self):
        while data := self.input.read1():
            yield from self.state.receive_data(data)
        raise Ended("closed")

    def flush(self):
        self.socket.sendall(self.state.data_to_send())

    def send(self, data):
        for start in range(0, len(data), self.FRAME_BYTES):
            self.state.send_data(self.stream, data[start : start + self.FRAME_BYTES])
        self.flush()

    def finish(self):
        self.state.end_stream(self.stream)
        self.flush()

    def receive(self):
        for event in self.events:
            match event:
                case h2.events.DataReceived(stream_id=self.stream):
                    return event.data
                case h2.events.StreamEnded(stream_id=self.stream):
                    raise Ended("end")
                case h2.events.StreamReset(stream_id=self.stream):
                    raise Ended(event.error_code.name)
        raise Ended("closed")


def read_to_end(channel):
    """Return how much of the last bytes arrives, and how the stream ends."""
    received = b""
    try:
        while True:
            received += channel.receive()
    except Ended as end:
        how = str(end)
    except ConnectionResetError:
        how = "reset"
    except TimeoutError:
        how = "silence"
    return f"{'all bytes' if received == LAST_BYTES else 'bytes lost'}, {how}"


# --- the endings -----------------------------------------------------------------------------------


def finishes(channel):
    channel.send(LAST_BYTES)
    channel.finish()
    read_to_end(channel)


def closes(channel):
    channel.send(LAST_BYTES)
    channel.close()


def unacknowledged_bytes(connection):
    return struct.unpack("i", fcntl.ioctl(connection, termios.TIOCOUTQ, bytes(4)))[0]


def close_once_delivered(channel):
    """Close when the last bytes have arrived. A reset discards segments that are unsent, or that it overtakes."""
    channel.send(LAST_BYTES)
    # A single segment on loopback has arrived already. During its delayed acknowledgement, a proxy would read
    # the bytes without seeing the reset, which is the easy case.
    if channel.socket.getsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG) < len(LAST_BYTES):
        deadline = time.monotonic() + PATIENCE_S
        while unacknowledged_bytes(channel.socket) and time.monotonic() < deadline:
            time.sleep(0.001)
    channel.close()


def resets(channel):
    channel.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    close_once_delivered(channel)


def leaves_input_unread(channel):
    # Any other HTTP/2 frame makes the socket readable, too. The peer would then find its stream reset before it sends.
    deadline = time.monotonic() + PATIENCE_S
    while b"ready" not in channel.socket.recv(1 << 16, socket.MSG_PEEK) and time.monotonic() < deadline:
        time.sleep(0.001)
    close_once_delivered(channel)


def dies(channel):
    channel.send(LAST_BYTES)
    # The last process that has the socket is killed, so that the kernel closes it.
    with subprocess.Popen(["sleep", "infinity"], stdin=channel.socket) as owner:
        channel.close()
        owner.kill()


def cancels(channel):
    channel.send(LAST_BYTES)
    channel.state.reset_stream(channel.stream, h2.errors.ErrorCodes.CANCEL)
    channel.flush()


def half_closes(channel):
    channel.finish()
    return read_to_end(channel)


def play(channel, side, plan):
    """Play one side of a call whose stream is open."""
    ending = globals()[plan["ending"]]
    if side == plan["side"]:
        channel.send(b"ready?")
        if ending is not leaves_input_unread:
            channel.receive()
        seen = ending(channel)
    else:
        channel.receive()
        channel.send(b"ready")
        seen = read_to_end(channel)
        with contextlib.suppress(OSError, h2.exceptions.ProtocolError):
            if ending is half_closes:
                seen = None
                channel.send(LAST_BYTES)
            if ending in (half_closes, finishes):
                channel.finish()
    if seen:
        with Path(plan["report"]).open("a") as report:
            print(seen, file=report)


def server(protocol, port):
    def serve(connection, *_):
        channel = protocol(connection)
        with contextlib.closing(channel), contextlib.suppress(Ended, OSError, ValueError, StopIteration):
            while True:  # a proxy may use the connection again
                channel.accept()
                plan = json.loads(channel.receive())
                if plan["side"] == "client":
                    channel.send(b"begin")
                play(channel, "server", plan)

    listener = socket.create_server(("0.0.0.0", port))
    while True:
        threading.Thread(target=serve, args=listener.accept()).start()


def client(protocol, port, host, reports, *plays):
    def repeat(name):
        side, ending = name.split("-")
        report = Path(reports, name)
        report.touch()
        plan = {"side": side, "ending": ending, "report": str(report)}
        for number in range(CALLS):
            with contextlib.closing(protocol(socket.create_connection((host, port)))) as channel:
                channel.open()
                channel.send(json.dumps(plan).encode())
                if side == "client":
                    channel.receive()
                play(channel, "client", plan)
                while report.read_text().count("\n") <= number:
                    time.sleep(0.01)

    if protocol is not Http2:
        list(ThreadPoolExecutor(len(plays)).map(repeat, plays))
        return
    # A proxy would put concurrent calls on one connection, where the end of one would end the others.
    with Path(reports).with_name("http2.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        for name in plays:
            repeat(name)


PROTOCOLS = {"raw-tcp": Tcp, "raw-websocket": WebSocket, "raw-http1": Http1, "raw-http2": Http2}
role, protocol_name, port_number, *arguments = sys.argv[1:]
globals()[role](PROTOCOLS[protocol_name], int(port_number), *arguments)
