"""Builds the IP packets with which the fault injector responds in place of a server. Pure.

It runs in the fault injector, so it imports only the standard library.
"""

from __future__ import annotations

import ipaddress
import socket
import struct

from dp.linux.packet_queue import ACK, FIN, RST, Packet

_BODY = b"raftmesh compose test has injected this error\n"
UNAVAILABLE = (
    b"HTTP/1.1 503 Service Unavailable\r\nContent-Type: text/plain\r\nConnection: close\r\n"
    b"Content-Length: %d\r\n\r\n%s" % (len(_BODY), _BODY)
)
_DNS_HEADER_BYTES = 12
# A response, with recursion available, and the code NXDOMAIN (RFC 1035, 4.1.1).
_NAME_ERROR = 0x8183
_HOP_LIMIT = 64
_WINDOW = 0xFFFF


def tcp_reply(packet: Packet, data: bytes = b"") -> bytes:
    """Return the server's acknowledgement of a client's packet. With data, it also ends the connection."""
    acknowledged = packet.sequence + packet.size + bool(packet.flags & FIN)
    flags = ACK | FIN if data else ACK
    return _segment(
        _reversed(packet)._replace(sequence=packet.acknowledged, acknowledged=acknowledged), flags, data
    )


def tcp_reset(packet: Packet) -> bytes:
    """Return a reset that takes the place of a client's packet."""
    return _segment(packet, RST | ACK, b"")


def queried_name(packet: Packet) -> str:
    """Return the name in a DNS query, in lower case and without the last dot; "" if it has none."""
    labels = []
    rest = packet.payload[_DNS_HEADER_BYTES:]
    while rest and rest[0]:
        labels.append(rest[1 : 1 + rest[0]].decode("latin-1").lower())
        rest = rest[1 + rest[0] :]
    return ".".join(labels) if rest else ""


def name_error(query: Packet) -> bytes:
    """Return the response that the name in a DNS query over UDP and IPv4 does not exist."""
    # The name has a length byte before its first label and a zero after its last. Its type and class follow.
    question = query.payload[_DNS_HEADER_BYTES:][: len(queried_name(query)) + 6]
    message = query.payload[:2] + struct.pack("!5H", _NAME_ERROR, 1, 0, 0, 0) + question
    header = struct.pack("!4H", query.destination_port, query.source_port, 8 + len(message), 0)
    return _ip_packet(_reversed(query), header + message)


def _reversed(packet: Packet) -> Packet:
    return packet._replace(
        source=packet.destination,
        destination=packet.source,
        source_port=packet.destination_port,
        destination_port=packet.source_port,
    )


def _addresses(packet: Packet) -> bytes:
    return ipaddress.ip_address(packet.source).packed + ipaddress.ip_address(packet.destination).packed


def _segment(packet: Packet, flags: int, data: bytes) -> bytes:
    ports = struct.pack("!HH", packet.source_port, packet.destination_port)
    header = ports + struct.pack(
        "!IIBBH", packet.sequence, packet.acknowledged % 2**32, 5 << 4, flags, _WINDOW
    )
    rest = bytes(2) + data
    # The pseudo-headers of both versions of IP have the same sum.
    pseudo_header = _addresses(packet) + struct.pack("!HH", socket.IPPROTO_TCP, len(header) + 2 + len(rest))
    summed = pseudo_header + header + rest + bytes(len(rest) % 2)
    checksum = -int.from_bytes(summed) % 0xFFFF
    return _ip_packet(packet, header + checksum.to_bytes(2) + rest)


def _ip_packet(packet: Packet, body: bytes) -> bytes:
    if ":" in packet.source:
        header = struct.pack("!IHBB", 6 << 28, len(body), packet.protocol, _HOP_LIMIT)
    else:
        # The kernel fills in the identification and the checksum.
        header = struct.pack("!BxH4xBB2x", 0x45, 20 + len(body), _HOP_LIMIT, packet.protocol)
    return header + _addresses(packet) + body
