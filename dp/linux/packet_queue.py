"""Linux's NFQUEUE, through which a process decides about the packets that a firewall rule sends to it.

The formats are those of linux/netfilter/nfnetlink_queue.h. This module imports only the standard library, because
the fault injector runs without raftmesh's dependencies.
"""

from __future__ import annotations

import socket
import struct
from collections.abc import Iterator
from enum import IntEnum
from os import strerror
from typing import NamedTuple

FIN = 0x01
SYN = 0x02
RST = 0x04
ACK = 0x10
PACKETS_MAX = 65536
NETLINK_NETFILTER = 12

_SOL_NETLINK = 270
_NETLINK_NO_ENOBUFS = 5
_SO_RCVBUFFORCE = 33
_BUFFER_BYTES = 32 << 20
_HEADER_BYTES = 128

_NLM_F_REQUEST = 1
_NLM_F_ACK = 4
_MSG_PACKET = 0x300
_MSG_VERDICT = 0x301
_MSG_CONFIG = 0x302
_NFQA_PACKET_HDR = 1
_NFQA_VERDICT_HDR = 2
_NFQA_MARK = 3
_NFQA_PAYLOAD = 10
_NFQA_CAP_LEN = 13
_CFG_CMD = 1
_CFG_PARAMS = 2
_CFG_QUEUE_MAXLEN = 3
_CFG_MASK = 4
_CFG_FLAGS = 5
_CMD_BIND = 1
_COPY_PACKET = 2
_F_GSO = 4
_HOOK_INPUT = 1


class Verdict(IntEnum):
    """The fate of a packet. ACCEPT skips the remaining rules of the table, and REPEAT evaluates them all again."""

    DROP = 0
    ACCEPT = 1
    REPEAT = 4


class Packet(NamedTuple):
    """The headers of a queued packet.

    Attributes:
        id: Identifies it in its verdict.
        protocol: The IP protocol number. The ports are 0 unless it is TCP or UDP.
        flags: The TCP flags.
        has_data: Whether it is a UDP datagram, or a TCP segment with a payload.
        acknowledged: The TCP acknowledgement number.
        sequence: The TCP sequence number.
        size: The length of the payload, in bytes.
        payload: Its beginning, as far as the queue copies it.
    """

    id: int
    is_incoming: bool
    protocol: int
    source: str
    destination: str
    source_port: int = 0
    destination_port: int = 0
    flags: int = 0
    has_data: bool = False
    acknowledged: int = 0
    sequence: int = 0
    size: int = 0
    payload: bytes = b""


class PacketQueue:
    """One queue of this network namespace. It needs `NET_ADMIN`, and raises OSError if the queue cannot be bound.

    Args:
        copied_bytes: How much of each packet is read, including its headers.
    """

    def __init__(self, number: int, copied_bytes: int = _HEADER_BYTES) -> None:
        self._number = number
        self._socket = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_NETFILTER)
        self._socket.setsockopt(_SOL_NETLINK, _NETLINK_NO_ENOBUFS, 1)
        # With the default sizes and without GSO, the kernel drops packets of a large response.
        try:
            self._socket.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, _BUFFER_BYTES)
        except PermissionError:
            # In a user namespace, the system's limit applies.
            self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, _BUFFER_BYTES)
        settings = {
            _CFG_CMD: struct.pack("!BxH", _CMD_BIND, 0),
            _CFG_PARAMS: struct.pack("!IB", copied_bytes, _COPY_PACKET),
            _CFG_QUEUE_MAXLEN: PACKETS_MAX.to_bytes(4),
            _CFG_MASK: _F_GSO.to_bytes(4),
            _CFG_FLAGS: _F_GSO.to_bytes(4),
        }
        self._send(_MSG_CONFIG, settings, _NLM_F_ACK)
        kind, error = struct.unpack_from("4xH10xi", self._socket.recv(4096, socket.MSG_PEEK))
        if kind != _MSG_PACKET and error:
            self._socket.close()
            raise OSError(-error, f"NFQUEUE {number} cannot be bound: {strerror(-error)}")

    def fileno(self) -> int:
        """Return the descriptor that is readable when `receive` would not block."""
        return self._socket.fileno()

    def receive(self) -> Packet | None:
        """Wait for the kernel's next message, and return its packet, which needs a verdict; None if it has none."""
        message = self._socket.recv(4096)
        if struct.unpack_from("4xH", message)[0] != _MSG_PACKET:
            return None
        attributes = dict(netlink_attributes(message[20:]))
        packet_id, hook = struct.unpack_from("!I2xB", attributes[_NFQA_PACKET_HDR])
        headers = attributes[_NFQA_PAYLOAD]
        length = int.from_bytes(attributes.get(_NFQA_CAP_LEN, b"")) or len(headers)
        return _parse(packet_id, headers, length=length, is_incoming=hook <= _HOOK_INPUT)

    def decide(self, packet_id: int, verdict: Verdict, mark: int | None = None) -> None:
        """Give a packet its verdict, and optionally a new firewall mark. Any thread may call it."""
        attributes = {_NFQA_VERDICT_HDR: struct.pack("!II", verdict, packet_id)}
        if mark is not None:
            attributes[_NFQA_MARK] = mark.to_bytes(4)
        self._send(_MSG_VERDICT, attributes)

    def _send(self, kind: int, attributes: dict[int, bytes], flags: int = 0) -> None:
        body = struct.pack("!BBH", socket.AF_UNSPEC, 0, self._number)
        for attribute, value in attributes.items():
            body += struct.pack("HH", 4 + len(value), attribute) + value + bytes(-len(value) % 4)
        self._socket.send(struct.pack("IHHII", 16 + len(body), kind, _NLM_F_REQUEST | flags, 0, 0) + body)


def netlink_attributes(data: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield the type and the value of each netlink attribute."""
    while len(data) >= 4:
        length, attribute = struct.unpack_from("HH", data)
        yield attribute, data[4:length]
        data = data[length + -length % 4 :]


def _parse(packet_id: int, headers: bytes, *, length: int, is_incoming: bool) -> Packet:
    # The sender decides how short a packet is.
    headers = headers.ljust(_HEADER_BYTES, b"\0")
    if headers[0] >> 4 == 4:
        family = socket.AF_INET
        protocol, source, destination = struct.unpack_from("9xB2x4s4s", headers)
        offset = (headers[0] & 0x0F) * 4
    else:
        family = socket.AF_INET6
        protocol, source, destination = struct.unpack_from("6xBx16s16s", headers)
        offset = 40
    ip_fields = (
        packet_id,
        is_incoming,
        protocol,
        socket.inet_ntop(family, source),
        socket.inet_ntop(family, destination),
    )
    if protocol not in (socket.IPPROTO_TCP, socket.IPPROTO_UDP):
        return Packet(*ip_fields)
    source_port, destination_port, sequence, acknowledged, data_offset, flags = struct.unpack_from(
        "!HHIIBB", headers, offset
    )
    is_tcp = protocol == socket.IPPROTO_TCP
    start = offset + ((data_offset >> 4) * 4 if is_tcp else 8)
    return Packet(
        *ip_fields,
        source_port=source_port,
        destination_port=destination_port,
        flags=flags if is_tcp else 0,
        has_data=length > start or not is_tcp,
        acknowledged=acknowledged if is_tcp else 0,
        sequence=sequence if is_tcp else 0,
        size=max(0, length - start),
        payload=headers[start:length],
    )
