"""Refuses an application's connections to closed ports, which Envoy would accept and then close.

Scripts that wait for a port, and clients that try the next address, depend on the refusal. So the firewall queues each
SYN of the application until a probe of the same address and port has its answer. The rules for that are in
dp/host/refusals.py and raftmesh/compose/firewall.py.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import socket
import struct
from collections.abc import Awaitable, Callable

from dp.transparent_proxy.model import PROBE_MARK, PROBE_QUEUE, REFUSED_MARK
from dp.transparent_proxy.packet_queue import Packet, PacketQueue, Verdict

# After this time Envoy gets the connection, so that its timeouts apply. TCP would repeat the SYN after one second.
PROBE_TIMEOUT_S = 0.25
PROBES_MAX = 512
_RESET_ON_CLOSE = struct.pack("ii", 1, 0)

Probe = Callable[[str, int], Awaitable[bool]]
"""Takes an IP address and a port, and returns whether connections are refused there. May raise OSError."""


async def answer_queue(queue: PacketQueue, is_closed: Probe) -> None:
    """Give each queued SYN its verdict, until cancelled."""
    probes: set[asyncio.Task[None]] = set()

    def receive() -> None:
        packet = queue.receive()
        if packet is None:
            return
        if len(probes) >= PROBES_MAX:
            queue.decide(packet.id, Verdict.ACCEPT)
            return
        probe = asyncio.create_task(_decide(queue, packet, is_closed))
        probes.add(probe)
        probe.add_done_callback(probes.discard)

    asyncio.get_running_loop().add_reader(queue, receive)
    await asyncio.Event().wait()


async def _decide(queue: PacketQueue, packet: Packet, is_closed: Probe) -> None:
    mark = None
    # Without a socket for the probe, the call goes to Envoy.
    with contextlib.suppress(OSError):
        if await is_closed(packet.destination, packet.destination_port):
            mark = REFUSED_MARK
    queue.decide(packet.id, Verdict.ACCEPT, mark)


async def is_refused(
    address: str, port: int, new_socket: Callable[[int], socket.socket] = socket.socket
) -> bool:
    """Return whether a SYN is answered with a reset. The rules must keep the handshake from completing."""
    loop = asyncio.get_running_loop()
    answered = asyncio.Event()
    with new_socket(socket.AF_INET6 if ":" in address else socket.AF_INET) as probe:
        probe.setblocking(False)
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, PROBE_MARK)
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_ON_CLOSE)
        error = probe.connect_ex((address, port))
        if error == errno.EINPROGRESS:
            loop.add_writer(probe, answered.set)
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(answered.wait(), PROBE_TIMEOUT_S)
            loop.remove_writer(probe)
            # On a busy machine, the timeout may expire although the answer has arrived.
            error = probe.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
    return error == errno.ECONNREFUSED


if __name__ == "__main__":
    asyncio.run(answer_queue(PacketQueue(PROBE_QUEUE), is_refused))
