"""Finds the network namespace of a waiting pod, among those that the container runtime has mounted."""

import contextlib
import os
import socket
from collections.abc import Iterator
from pathlib import Path
from typing import Final, NamedTuple

from dp.errors import RunnerError
from dp.ports import can_bind
from dp.transparent_proxy.agent_socket import socket_address

_OWN: Final = "/proc/thread-self/ns/net"


class Sandbox(NamedTuple):
    """A pod's network namespace, and a non-blocking connection to its init container.

    Attributes:
        namespace: A file descriptor. Unlike a path, it cannot come to mean another namespace.
    """

    namespace: int
    connection: socket.socket

    def close(self) -> None:
        os.close(self.namespace)
        self.connection.close()


def check_access(directory: Path) -> None:
    """Raise RunnerError unless the node's netns directory exists, and this process may enter network namespaces."""
    if not directory.is_dir():
        raise RunnerError(f"--netns-dir: {directory} is not a directory; mount the node's /var/run/netns")
    try:
        with _opened(_OWN) as own:
            os.setns(own, os.CLONE_NEWNET)
    except OSError as error:
        raise RunnerError(
            f"cannot enter network namespaces: {error.strerror}; run as root, with the capability SYS_ADMIN"
        ) from None


def find_sandbox(directory: Path, pod_uid: str, pod_address: str, node_address: str) -> Sandbox | None:
    """Find a pod's network namespace, and connect to its waiting init container; None if that is not possible yet.

    The namespace must have both the pod's IP address and a listening socket that is named after the pod's UID.
    Neither suffices alone. After a reboot, the API server has an address that another pod may have got since. And
    any pod can listen under the UID of another. It does not block. The caller closes the result.
    """
    with _opened(_OWN) as own:
        try:
            for path in directory.iterdir():
                # The namespace may be gone, or not be mounted yet; or its pod does not wait.
                with contextlib.suppress(OSError), _opened(path) as namespace:
                    os.setns(namespace, os.CLONE_NEWNET)
                    # An administrator may have mounted the node's own namespace here.
                    if can_bind(pod_address) and not can_bind(node_address):
                        connection = _connect(pod_uid)
                        return Sandbox(os.dup(namespace), connection)
        finally:
            os.setns(own, os.CLONE_NEWNET)
    return None


@contextlib.contextmanager
def _opened(path: Path | str) -> Iterator[int]:
    descriptor = os.open(path, os.O_RDONLY | os.O_NONBLOCK)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def _connect(pod_uid: str) -> socket.socket:
    """Connect to a pod's init container without blocking other pods. Raises OSError unless it listens."""
    connection = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
    try:
        connection.connect(socket_address(pod_uid))
    except OSError:
        connection.close()
        raise
    return connection
