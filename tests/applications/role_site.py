"""The hosts and the clients of docs/howto/databases.md under a real systemd. A benchmark uses them, too."""

import contextlib
import json
from collections.abc import AsyncIterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import NamedTuple

from chaos.harness.mesh import MeshHarness
from chaos.harness.systemd import SystemdMachine
from chaos.waiting import eventually
from tests.applications.role_programs import Database
from tests.applications.running_site import Site, boot_site, join_service, log
from tests.applications.servers import PROGRAMS
from tests.support.howto.pages import PAGES, Step, matches, steps

GUIDE = PAGES / "databases.md"
MEMBERS = ("db1", "db2", "db3")
IN_A_ROW = 5
_ON_MEMBERS = "# on each member\n"


class Event(NamedTuple):
    """A line of programs/role_client.py.

    Attributes:
        began_at: A Unix time, like `ended_at`.
        member: The address of the server that the connection had reached; "" for none.
        detail: The value of a write that got a response, or else the error.
    """

    outcome: str
    began_at: float
    ended_at: float
    member: str
    detail: str


@dataclass(frozen=True)
class Client:
    """A running programs/role_client.py."""

    name: str
    output: Path

    def events(self) -> list[Event]:
        lines = self.output.read_text().split("\n")[:-1] if self.output.exists() else []
        return [Event(*json.loads(line)) for line in lines]

    async def until(self, outcome: str, count: int = IN_A_ROW, *, unlike: str | None = None) -> str:
        """Wait until so many further writes in a row have had an outcome, and return the member of the last.

        Args:
            unlike: The address of a member whose responses do not count.
        """
        start = len(self.events())

        def is_reached() -> bool:
            latest = self.events()[start:][-count:]
            return sum(event.outcome == outcome and event.member != unlike for event in latest) == count

        await eventually(is_reached, lambda: f"{self.name} has {outcome}: {self.events()[-3:]}", poll_s=0.3)
        return self.events()[-1].member


@dataclass(frozen=True)
class RoleSite:
    """A database in a strict mesh with three replicas, and the host `app` for its clients."""

    site: Site
    database: Database

    @property
    def app(self) -> SystemdMachine:
        return self.site.hosts["app"]

    @property
    def primary_role(self) -> str:
        return f"{self.database.service}-primary"

    @property
    def _steps(self) -> list[Step]:
        section = GUIDE.read_text().split(f"\n## {self.database.section}\n")[1].split("\n## ")[0]
        return list(steps(section))

    async def install(self) -> None:
        """Run the guide's commands that change something."""
        for step in self._steps:
            if step.script.startswith(_ON_MEMBERS):
                for member in self.database.members:
                    await self.install_member(member)
            elif step.shown is None:
                log(step.script, await self.site.operate(f"exec 2>&1\n{step.script}"))

    async def install_member(self, member: SystemdMachine, more_flags: str = "") -> None:
        (script,) = [step.script for step in self._steps if step.script.startswith(_ON_MEMBERS)]
        token = f"{self.database.service}.join"
        member.write(f"/root/{token}", (self.site.directory / token).read_text())
        log(await member.shell(f"cd /root; chmod 600 {token}; exec 2>&1\n{script.rstrip()} {more_flags}"))

    async def await_outputs(self) -> None:
        """Repeat each of the guide's calls on the clients' host until it prints what the guide shows."""

        async def is_shown(step: Step) -> bool:
            output = await self.app.shell(f"{step.script} 2>&1", check=False)
            log(step.script, output)
            return matches(step.shown or "", output)

        for step in self._steps:
            if step.shown is not None:
                await eventually(partial(is_shown, step), f"the guide shows {step.script}", poll_s=1)

    async def client(
        self, name: str, mode: str, server: str = "", port: int = 0, *, on: SystemdMachine | None = None
    ) -> Client:
        """Start a client; by default on `app`, and of the primary's role."""
        host = on or self.app
        server = server or f"{self.primary_role}.svc.mesh.local"
        arguments = f"{type(self.database).__name__} {server} {port or self.database.port} {mode} {name}"
        await host.shell(
            f"systemd-run --unit {name} -p StandardOutput=append:/opt/{name} -p StandardError=journal "
            f"/usr/bin/python3 {PROGRAMS}/role_client.py {arguments}"
        )
        return Client(name, host.root / "opt" / name)

    @contextlib.asynccontextmanager
    async def without_quorum(self) -> AsyncIterator[None]:
        """In the block, only one follower of the control plane runs."""
        cluster = self.site.cluster
        for replica in cluster.others((await cluster.followers())[0]):
            await replica.kill()
        yield
        await cluster.start()
        await cluster.settled()


@contextlib.asynccontextmanager
async def role_site(harness: MeshHarness, directory: Path, kind: type[Database]) -> AsyncIterator[RoleSite]:
    """Follow the guide, and start the database. Afterwards, keep the journals of all hosts."""
    site = await boot_site(harness, directory, (*MEMBERS, "app", "outsider"), replicas=3, allows_all=False)
    roles = RoleSite(site, kind([site.hosts[name] for name in MEMBERS], site.hosts["outsider"]))
    try:
        # With a TCP port, a host waits for a dead peer as long as every host before Linux 6.15 does.
        await join_service(site, "app", "app", "--port 7000/tcp")
        await roles.install()
        await roles.database.start()
        await roles.await_outputs()
        yield roles
    finally:
        for host in site.hosts.values():
            journal = await host.shell("journalctl -o short-precise", check=False)
            (host.directory / "journal").write_text(journal)
