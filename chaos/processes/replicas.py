"""Real replicas (`raftmesh cp run`), each with its own network namespace and disk."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import time
from collections.abc import Iterator
from email.utils import parsedate_to_datetime
from pathlib import Path
from types import TracebackType
from typing import Any

from chaos.commands import CommandFailed
from chaos.harness.namespaces import RAFT_PORT, Network
from chaos.processes.clocks import WallClock
from chaos.processes.volumes import Volume
from chaos.workload.history import Stalled, commits_of_workload
from chaos.workload.replica_log import read_log
from cp.auth import tokens
from cp.auth.users import ADMIN, ADMIN_GROUP
from cp.net.api_client import FAILURES, ApiClient
from raftmesh.demo.launcher import THIS_BUILD, replica_process
from raftstore.net.certificates import create_ca, issue
from raftstore.types import Commit

SETTLE_S = 120.0
ASK_S = 1.0
POLL_S = 0.1
GONE_S = 5.0
API_PORT = 5681
KEY_ID, TOKEN_S = "chaos", 30 * 24 * 3600.0  # because the clocks of replicas are shifted by hours and days


class Replica:
    """One replica: its processes, its disk, and its number in the network (starting with 1)."""

    def __init__(
        self, number: int, root: Path, network: Network, public_key: str, preload: Path | None = None
    ) -> None:
        """`public_key` verifies user tokens. `preload`: a library of chaos/processes/preload.py for the
        processes of the replica.
        """
        self.number, self.name = number, f"cp-{number}"
        self.url = f"http://{network.address(number)}:{API_PORT}"
        self.volume = Volume(root / f"{self.name}.img", root / self.name)
        self.run_dir = root / f"r{number}"
        self.log_path = root / f"{self.name}.log"
        config = root / f"{self.name}.yaml"
        self.clock = WallClock(root / f"{self.name}.clock")
        environ = {"TMPDIR": str(self.run_dir), **self.clock.environ}
        if preload is not None:
            environ["LD_PRELOAD"] = str(preload)
        variables = [f"{name}={value}" for name, value in environ.items()]
        # The variables are set inside the namespace, so that only the replica gets the preloaded library.
        program = network.inside(number, ["env", *variables, *THIS_BUILD])
        settings = self._settings(root / "certs", network, public_key)
        self.process = replica_process(self.name, settings, config, log_path=self.log_path, program=program)
        self.run_dir.mkdir()

    def _settings(self, certs: Path, network: Network, public_key: str) -> dict[str, Any]:
        address = network.address(self.number)
        issue(certs, self.name, [address])
        return {
            "apiServer": {
                "http": {"interface": address},
                "https": {"enabled": False},
                "authn": {
                    "tokens": {
                        "enableIssuer": False,
                        "validator": {"publicKeys": [{"kid": KEY_ID, "key": public_key}]},
                    }
                },
            },
            "defaults": {"meshServicesMode": "Disabled"},
            "dpServer": {
                "interface": address,
                "tlsCertFile": str(certs / f"{self.name}.pem"),
                "tlsKeyFile": str(certs / f"{self.name}.key"),
            },
            "raft": {
                "nodeId": self.name,
                "dataDir": str(self.volume.path / "data"),
                "listen": f"{address}:{RAFT_PORT}",
                "peers": [
                    f"cp-{n}={network.address(n)}:{RAFT_PORT}" for n in network.numbers if n != self.number
                ],
                "tlsDir": str(certs),
            },
        }

    async def start(self) -> None:
        await self.process.start()

    async def kill(self) -> None:
        """kill -9 for the store, the workers and their parent at once."""
        group = self.process.pid
        self.resume()  # a stopped process only dies after SIGCONT
        await self.process.kill()
        deadline = time.monotonic() + GONE_S
        with contextlib.suppress(ProcessLookupError):
            while time.monotonic() < deadline:
                os.killpg(group, 0)
                await asyncio.sleep(0.01)

    async def stop(self) -> None:
        """Send SIGTERM, as an operator would."""
        await self.process.stop()

    def pause(self) -> None:
        os.killpg(self.process.pid, signal.SIGSTOP)

    def resume(self) -> None:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.process.pid, signal.SIGCONT)

    async def remount(self) -> None:
        """Mount the file system again after a power cut, with what is on the device."""
        deadline = time.monotonic() + GONE_S
        while True:
            try:
                await self.volume.unmount()
                break
            except CommandFailed:  # the last of its processes has not ended yet
                if time.monotonic() > deadline:
                    raise
                await asyncio.sleep(POLL_S)
        await self.volume.mount_copy()


class Replicas:
    """The cluster; implements Rig (chaos/workload/trial.py). Leaving the `with` block stops and removes everything."""

    def __init__(self, root: Path, network: Network, preload: Path | None = None) -> None:
        self.network = network
        create_ca(root / "certs")
        key = tokens.new_key()
        claims = tokens.user_claims(ADMIN.name, [ADMIN_GROUP])
        token = tokens.sign(key, KEY_ID, claims, int(time.time()), TOKEN_S)
        # The clients are in another namespace, so to a replica they are on another machine.
        self.headers = {"Authorization": f"Bearer {token}"}
        public = tokens.public_pem(key)
        self.members = [Replica(number, root, network, public, preload) for number in network.numbers]
        self.replicas = {member.name: member.url for member in self.members}
        self._api = ApiClient(headers=self.headers, timeout_s=ASK_S)

    def __iter__(self) -> Iterator[Replica]:
        return iter(self.members)

    async def __aenter__(self) -> Replicas:
        try:
            await self._api.__aenter__()
            for member in self:
                await member.volume.make()
            for member in self:
                await member.start()
            await self.settled()
        except BaseException:
            await self._remove()
            raise
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self._remove()

    async def _remove(self) -> None:
        await self._api.close()
        for member in self:
            await member.volume.thaw()
            if member.process.running:
                await member.kill()
        for member in self:
            await member.volume.remove()

    # --- what faults ask --------------------------------------------------------------------------

    async def status(self, member: Replica, path: str = "/cluster") -> dict[str, Any] | None:
        """The status of a replica; None if it does not answer."""
        try:
            answer = await self._api.ask("GET", member.url + path)
        except FAILURES:
            return None
        return dict(answer.body) if answer.status == 200 else None

    async def date(self, member: Replica) -> float | None:
        """The replica's time, in seconds since 1970; None if it does not answer."""
        try:
            answer = await self._api.ask("GET", member.url + "/ready")
        except FAILURES:
            return None
        return parsedate_to_datetime(answer.headers["Date"]).timestamp()

    async def leader(self) -> Replica:
        """The leader, if it has a quorum. Raises Stalled."""
        deadline = time.monotonic() + SETTLE_S
        while time.monotonic() < deadline:
            for member in self:
                status = await self.status(member) if member.process.running else None
                if status and status["role"] == "leader" and status["hasQuorum"]:
                    return member
            await asyncio.sleep(POLL_S)
        raise Stalled(f"there was no leader within {SETTLE_S:g} s")

    async def others(self, than: Replica) -> list[Replica]:
        return [member for member in self if member is not than]

    async def settled(self) -> None:
        """Wait until every replica runs, serves, accepts writes and knows a leader. Raises Stalled."""
        deadline = time.monotonic() + SETTLE_S
        for member in self:
            while not await self._serves(member):
                if time.monotonic() > deadline:
                    tail = member.process.log_tail()
                    raise Stalled(f"{member.name} is not ready after {SETTLE_S:g} s:\n{tail}")
                await asyncio.sleep(POLL_S)

    async def _serves(self, member: Replica) -> bool:
        ready = await self.status(member, "/ready")
        return bool(ready and ready["writable"] and await self.status(member, "/meshes/default"))

    async def logs(self, after: int, upto: int) -> dict[str, list[Commit]]:
        found = {member.name: await read_log(member.run_dir, after, upto) for member in self}
        return {name: commits_of_workload(commits) for name, commits in found.items() if commits is not None}
