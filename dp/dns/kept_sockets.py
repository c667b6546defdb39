"""The sockets of the DNS server: systemd keeps them while the runner restarts, and queries wait in them.

The runner makes them and hands them to systemd, not the other way round: the rules of the redirection recognise its
answers by the user who made the socket.
https://www.freedesktop.org/software/systemd/man/latest/sd_pid_notify_with_fds.html
"""

from __future__ import annotations

import contextlib
import os
import socket
from collections.abc import Iterator, Sequence
from typing import Final

from dp.dns.server import listening_sockets

FIRST: Final = 3
_KEEP: Final = b"FDSTORE=1\nFDNAME=dns"


def dns_sockets(addresses: Sequence[str], port: int) -> list[socket.socket]:
    """A socket for UDP and one for TCP at each address: those of the runner before, or new ones. Raises Busy."""
    former = [each for each in _inherited() if each.getsockname()[1] == port]
    has = {each.getsockname()[0] for each in former}
    made = listening_sockets([address for address in addresses if address not in has], port)
    if made:
        _keep(made)
    return [*former, *made]


def _inherited() -> Iterator[socket.socket]:
    if os.environ.get("LISTEN_PID") == str(os.getpid()):
        for descriptor in range(FIRST, FIRST + int(os.environ.get("LISTEN_FDS", "0"))):
            os.set_inheritable(descriptor, False)  # by Envoy
            yield socket.socket(fileno=descriptor)


def _keep(sockets: Sequence[socket.socket]) -> None:
    """Without systemd, or if it refuses, they end with the runner."""
    path = os.environ.get("NOTIFY_SOCKET", "")
    if not path:
        return
    with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.connect(f"\0{path[1:]}" if path.startswith("@") else path)
        socket.send_fds(systemd, [_KEEP], [each.fileno() for each in sockets])
