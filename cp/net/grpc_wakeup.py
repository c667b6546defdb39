"""Keeps gRPC's network thread from blocking on a busy event loop.

grpc.aio has one thread that polls the network. For each event it writes a byte to a socket pair, to wake the
event loop, which reads one byte in each iteration and then processes all queued events. A loop whose iterations are
long therefore reads fewer bytes than are written; after some 280 of them the socket is full, and because it
blocks, the thread that reads the network stops: new clients are not accepted, requests are not read, at one event
an iteration. With that socket non-blocking, a byte that does not fit is dropped. Nothing is lost: the
event is queued before the byte is written, and a full socket wakes the loop anyway.

grpcio has no option for this, so three private names of it are used, all of them in `poller` and `sockets_of`. If one
has changed, `Moved` names it; tests/integration/xds/server/test_grpc_wakeup.py fails with the same message.
"""

from __future__ import annotations

import gc
import socket
import threading

import grpc

# The class whose method the network thread runs, and the sockets it holds: one to write, one to read.
POLLER, SOCKETS = "PollerCompletionQueue", 2


class Moved(RuntimeError):
    """grpcio is not built as this module expects."""


def unblock() -> None:
    """Make the wake-up socket non-blocking. Call after grpc.aio created its first server or channel.

    Idempotent. Raises Moved.
    """
    for sock in sockets_of(poller()):
        sock.setblocking(False)


def poller() -> object:
    """grpc.aio's poller, of which a process has one for all servers and channels. Raises Moved."""
    for thread in threading.enumerate():
        owner: object = getattr(getattr(thread, "_target", None), "__self__", None)
        if type(owner).__name__ == POLLER:
            return owner
    raise Moved(_moved(f"no thread runs a method of {POLLER}"))


def sockets_of(poller: object) -> list[socket.socket]:
    """Return the pair through which a poller wakes the event loop. Raises Moved."""
    held = [each for each in gc.get_referents(poller) if isinstance(each, socket.socket)]
    if len(held) != SOCKETS:
        raise Moved(_moved(f"{POLLER} holds {len(held)} sockets, not {SOCKETS}"))
    return held


def _moved(what: str) -> str:
    return (
        f"grpcio {grpc.__version__}: {what}. See in its source (_cygrpc/aio/completion_queue.pyx.pxi) how it wakes "
        "the event loop; adapt cp/net/grpc_wakeup.py, or pin the grpcio that worked"
    )
