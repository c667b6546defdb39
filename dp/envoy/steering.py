"""Chooses which of two Envoys gets the new connections at the ports that they share (ADR 150).

Each worker of an Envoy has its own listening socket with SO_REUSEPORT. The kernel numbers the sockets of an address in
the order in which they began to listen, and a classic BPF program can choose among those numbers (socket(7)). If it
chooses a number that no socket has, the kernel spreads connections over all of them, as it does without a program.
"""

from __future__ import annotations

import contextlib
import ctypes
import errno
import os
import socket
import stat
import struct
from collections.abc import Iterator
from typing import Final

from dp.envoy import pidfd

_SO_ATTACH_REUSEPORT_CBPF: Final = 51
# From linux/filter.h.
_LOAD: Final = 0x20
_MODULO: Final = 0x94
_ADD: Final = 0x04
_RETURN: Final = 0x16
_RANDOM_NUMBER: Final = 0xFFFFF038


def steer(pid: int, numbers: range) -> None:
    """At each TCP address at which a process listens, send new connections to the sockets with these numbers.

    This lasts as long as any process listens there.

    Raises:
        OSError: The process's sockets cannot be reached. That needs Linux 5.6, and the right to trace the process.
    """
    instructions = [(_LOAD, _RANDOM_NUMBER), (_MODULO, len(numbers)), (_ADD, numbers.start), (_RETURN, 0)]
    code = b"".join(struct.pack("HBBI", operation, 0, 0, operand) for operation, operand in instructions)
    buffer = ctypes.create_string_buffer(code)
    program = struct.pack("HP", len(instructions), ctypes.addressof(buffer))
    for sock in _sockets_of(pid):
        is_listening = sock.getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN)
        is_shared = sock.getsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT)
        if is_listening and is_shared and sock.family != socket.AF_UNIX:
            sock.setsockopt(socket.SOL_SOCKET, _SO_ATTACH_REUSEPORT_CBPF, program)


def _sockets_of(pid: int) -> Iterator[socket.socket]:
    """Yield a copy of each socket of a process. It is closed at once, or it would keep a dead Envoy's port open."""
    with contextlib.ExitStack() as stack:
        process = pidfd.open_process(pid)
        stack.callback(os.close, process)
        for name in os.listdir(f"/proc/{pid}/fd"):
            try:
                descriptor = pidfd.copy_descriptor(process, int(name))
            except OSError as error:
                if error.errno == errno.EBADF:
                    continue  # it has been closed meanwhile
                raise
            if stat.S_ISSOCK(os.fstat(descriptor).st_mode):
                with socket.socket(fileno=descriptor) as sock:
                    yield sock
            else:
                os.close(descriptor)
