"""Hosts with networks of their own, on one switch: network namespaces of this machine.

    10.78.0.1 switch, and whatever the test runs itself -+- 10.78.0.2 first host
                                                         +- 10.78.0.3 second host

The test's thread moves to the switch, so that it may use all ports there; a host has its own rules and resolv.conf.
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import shutil
import socket
import subprocess
import sys
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from chaos.harness.machines import PROXY_UID, as_user
from dp.transparent_proxy import record

CLONE_NEWNET = 0x40000000
SWITCH, SWITCH_V6 = "10.78.0.1", "fd78::1"
OTHER_UID = 65534
FILES = Path("/etc/netns")
# What systemd does with sockets that a service gave it to keep.
_WITH_SOCKETS = """
import os, sys
given = sorted(map(int, sys.argv[1].split(",")))
for number, descriptor in enumerate(given, 3):
    os.dup2(descriptor, number)
os.environ.update(LISTEN_PID=str(os.getpid()), LISTEN_FDS=str(len(given)))
os.execvp(sys.argv[2], sys.argv[2:])
"""


def run(*command: str) -> str:
    """The output of a command, which must succeed."""
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=60)
    assert done.returncode == 0, f"{' '.join(command)}: {done.stderr or done.stdout}"
    return done.stdout


@dataclass(frozen=True, slots=True)
class Host:
    """A host: its network namespace and its addresses."""

    name: str
    address: str
    address_v6: str

    @property
    def resolv_conf(self) -> Path:
        return FILES / self.name / "resolv.conf"

    def command(self, *command: str, uid: int = 0) -> list[str]:
        """`command` on this host."""
        return ["ip", "netns", "exec", self.name, *(as_user(uid) if uid else []), *command]

    def run(self, *command: str, uid: int = 0) -> str:
        return run(*self.command(*command, uid=uid))

    def raftmesh(self, *arguments: str) -> str:
        return self.run(sys.executable, "-m", "raftmesh.cli", *arguments)

    def redirect(self, *options: str) -> None:
        """`raftmesh install transparent-proxy`."""
        self.raftmesh("install", "transparent-proxy", "--kuma-dp-user", str(PROXY_UID), *options)

    def get(self, url: str, *options: str) -> tuple[int, str]:
        """What an application on this host gets: the status, and the body; status 0 if there is no answer."""
        return fetched(url, *options, before=self.command(uid=OTHER_UID))


def fetched(url: str, *options: str, before: Sequence[str] = ()) -> tuple[int, str]:
    """See Host.get; from where this thread is, unless other words come before the command."""
    command = [*before, "curl", "--silent", "--max-time", "10", "--write-out", " %{http_code}", *options, url]
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=60)
    body, _, status = done.stdout.rpartition(" ")
    return int(status), body


class Supervisor:
    """Starts a program again and again, and keeps its sockets meanwhile, as systemd does."""

    def __init__(self, directory: Path, command: Sequence[str]) -> None:
        self._command = command
        self._log_path = directory / "log"
        self._kept: list[int] = []
        self._path = directory / "notify"
        self._notified = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self._notified.bind(str(self._path))
        self._path.chmod(0o666)
        self._process: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        command = self._command
        if self._kept:
            numbers = ",".join(map(str, self._kept))
            command = [sys.executable, "-c", _WITH_SOCKETS, numbers, *command]
        with open(self._log_path, "ab") as log:
            environ = {**os.environ, "NOTIFY_SOCKET": str(self._path)}
            self._process = subprocess.Popen(
                command, stdout=log, stderr=log, env=environ, pass_fds=self._kept, start_new_session=True
            )

    def kill(self) -> None:
        """kill -9, after it has given its sockets away."""
        assert self._process is not None
        self._process.kill()
        self._process.wait()
        self._notified.setblocking(False)
        with contextlib.suppress(BlockingIOError):
            while True:
                message, given, _, _ = socket.recv_fds(self._notified, 1024, 16)
                while b"FDSTOREREMOVE=1" in message and self._kept:
                    os.close(self._kept.pop())
                self._kept += given
        assert self._kept

    def stop(self) -> None:
        """SIGTERM, and wait for the end."""
        if self._process is not None:
            self._process.terminate()
            self._process.wait()
        for each in self._kept:
            os.close(each)
        self._kept = []
        self._notified.close()

    def log(self) -> str:
        return self._log_path.read_text()


@contextlib.contextmanager
def moved(namespace: str) -> Iterator[None]:
    """This thread, and the processes that it starts, are in a network namespace, in the block."""
    libc = ctypes.CDLL(None, use_errno=True)
    home = os.open("/proc/thread-self/ns/net", os.O_RDONLY)
    there = os.open(f"/run/netns/{namespace}", os.O_RDONLY)
    try:
        assert libc.setns(there, CLONE_NEWNET) == 0, os.strerror(ctypes.get_errno())
        yield
    finally:
        assert libc.setns(home, CLONE_NEWNET) == 0
        os.close(home)
        os.close(there)


@contextlib.contextmanager
def network(*names: str) -> Iterator[list[Host]]:
    """The hosts, with this thread at the switch. Their name server is there."""
    tag = f"rmh{os.getpid()}"
    switch = f"{tag}-switch"
    hosts = [
        Host(f"{tag}-{name}", f"10.78.0.{number}", f"fd78::{number}") for number, name in enumerate(names, 2)
    ]
    try:
        run("ip", "netns", "add", switch)
        inside = ["ip", "-n", switch]
        run(*inside, "link", "add", "br0", "type", "bridge")
        _connect(switch, "br0", SWITCH, SWITCH_V6)
        for number, host in enumerate(hosts):
            run("ip", "netns", "add", host.name)
            end = ["type", "veth", "peer", "name", "eth0", "netns", host.name]
            run(*inside, "link", "add", f"port{number}", *end)
            run(*inside, "link", "set", f"port{number}", "master", "br0", "up")
            _connect(host.name, "eth0", host.address, host.address_v6)
            run("ip", "-n", host.name, "route", "add", "default", "via", SWITCH)
            run("ip", "-n", host.name, "-6", "route", "add", "default", "via", SWITCH_V6)
            host.resolv_conf.parent.mkdir(parents=True)
            host.resolv_conf.write_text(f"nameserver {SWITCH}\n")
        with moved(switch):
            yield hosts
    finally:
        for name in (switch, *(host.name for host in hosts)):
            shutil.rmtree(FILES / name, ignore_errors=True)
            with contextlib.suppress(OSError):
                record.path(f"/run/netns/{name}").unlink(missing_ok=True)
            subprocess.run(["ip", "netns", "delete", name], capture_output=True, check=False)


def _connect(namespace: str, device: str, address: str, address_v6: str) -> None:
    inside = ["ip", "-n", namespace]
    run(*inside, "link", "set", "lo", "up")
    run(*inside, "address", "add", f"{address}/24", "dev", device)
    run(*inside, "address", "add", f"{address_v6}/64", "dev", device, "nodad")
    run(*inside, "link", "set", device, "up")
