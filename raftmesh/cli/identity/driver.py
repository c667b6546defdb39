"""Carries a rollout out through the API: reads the mesh, waits, writes the next step.

All state is in the record, and each step is written on condition of its version. So the command may end at any time,
anybody may continue it, and of two that run at once one fails.
"""

from __future__ import annotations

import dataclasses
import secrets
import time
from collections.abc import Collection, Iterable

from msgspec.structs import replace

from mesh.documents.codec import decode
from mesh.kinds.security.rollout import RECORD, Rollout, rollout_of
from mesh.registry import KINDS
from mesh.view import View
from raftmesh.api.headers import REASON_HEADER
from raftmesh.cli.errors import CommandError
from raftmesh.cli.identity import kubernetes
from raftmesh.cli.identity.blockers import KINDS_BY_CLIENT, find_blockers
from raftmesh.cli.identity.steps import MeshState, next_step, operations, undone, wanted_resources
from raftmesh.cli.identity.waiting import Ignored, wait_reasons
from raftmesh.cli.output import Progress
from raftmesh.cli.resources.writing.preconditions import version_of
from raftmesh.client.client import Client, path_of

POLL_S = 0.3
# Seconds between two lines that say what is awaited.
REPORT_S = 5.0
TITLES = {
    "prepare": "create the new CA and announce the new identities",
    "trust": "all proxies trust both CAs",
    "issue": "all proxies get certificates from the new CA",
    "drop": "remove the old CA",
    "verify": "no proxy trusts the old CA",
}
_CONTINUED = "another command has continued the rollout; see `raftmesh mesh status`"
_OF_PROGRESS = (
    "Secret",
    "MeshIdentity",
    "MeshTrust",
    "MeshService",
    "Dataplane",
    "DataplaneInsight",
    "ZoneEgressInsight",
)
_OF_BLOCKERS = ("MeshExternalService", "MeshGateway", "MeshTLS", *KINDS_BY_CLIENT)


class Driver:
    """One mesh at one control plane. All methods raise CommandError."""

    def __init__(
        self, client: Client, mesh: str, without_zones: Collection[str] = (), wait_s: float = 0.0
    ) -> None:
        """without_zones: on Global, the zones whose proxies are not awaited. wait_s: for each change in Kubernetes."""
        self._wait_s = wait_s
        self.client = client
        self._without_zones = without_zones
        self._mesh = mesh
        config = client.call("GET", "/config").body
        self._zone = "" if config["mode"] == "global" else str(config["multizone"]["zone"]["name"])

    def is_federated(self) -> bool:
        """Return whether the control plane is a zone of a Global."""
        return bool(self._zone and self.client.call("GET", "/global-link").body["by"])

    def read(self, more: Iterable[str] = _OF_BLOCKERS) -> MeshState:
        """Return the present state. more: kinds beside those that show the progress."""
        mesh, resources = self._mesh, {}
        for path in (f"/meshes/{mesh}", f"/meshes/{mesh}/secrets/{RECORD}"):
            response = self.client.call("GET", path, missing_ok=True)
            if response.status != 404:
                versioned = dataclasses.replace(
                    decode(response.body), version=version_of(response.headers["ETag"], path)
                )
                resources[versioned.key] = versioned
        if not resources:
            raise CommandError(f"mesh {mesh!r} does not exist; see `raftmesh get meshes`")
        rollout = rollout_of(View.of(resources.values()), mesh)
        everywhere = (
            ("MeshGateway", "DataplaneInsight") if rollout and rollout.cross_mesh else ("MeshGateway",)
        )
        for kind in (KINDS[name] for name in (*_OF_PROGRESS, *more)):
            path = f"/{kind.path}" if kind.name in everywhere else path_of(kind, mesh)
            listed = (
                each for each in map(decode, self.client.items(path)) if each.zone not in self._without_zones
            )
            resources |= {each.key: each for each in listed if (each.kind, each.name) != ("Secret", RECORD)}
        return MeshState(View.of(resources.values()), mesh, self._zone)

    def write(self, state: MeshState, rollout: Rollout | None, *, dry_run: bool = False) -> Rollout | None:
        """Write a step, or for None the end. Returns the step with its token."""
        if not dry_run and kubernetes.awaited(state, wanted_resources(state, rollout)):
            if rollout_of(state.view, state.mesh) is None:  # recorded first, so that another run continues it
                self._submit(state, rollout, dry_run=False)
                state = self.read(())
            state = self._wait_for_kubernetes(state, rollout)
        return self._submit(state, rollout, dry_run=dry_run)

    def _submit(self, state: MeshState, rollout: Rollout | None, *, dry_run: bool) -> Rollout | None:
        """Write the part of a step that belongs to the log."""
        written = rollout and replace(rollout, token=secrets.token_hex(8))
        reason = f"raftmesh mesh {written.command}: {written.step}" if written else "raftmesh mesh: done"
        wanted = wanted_resources(state, written)
        for key in kubernetes.awaited(state, wanted):
            del wanted[key]
        self.client.call(
            "POST",
            "/transactions",
            body={"operations": operations(state, wanted)},
            params={"dryRun": "true", "proxies": "false"} if dry_run else {},
            headers={REASON_HEADER: reason},
        )
        return written

    def _wait_for_kubernetes(self, state: MeshState, step: Rollout | None) -> MeshState:
        """Ask for the objects of a step one by one, so that a new issuer is there before the old one goes."""
        running, asked, deadline = rollout_of(state.view, state.mesh), "", 0.0
        while pending := kubernetes.awaited(state, wanted_resources(state, step)):
            if (text := kubernetes.instruction(state, pending)) != asked:
                asked, deadline = text, time.monotonic() + self._wait_s
                print(f"to continue, {text}", flush=True)
            if time.monotonic() >= deadline:
                raise CommandError(
                    "this change has not arrived from Kubernetes; make it, and run the command again"
                )
            time.sleep(POLL_S)
            state = self.read(())
            if rollout_of(state.view, state.mesh) != running:
                raise CommandError(_CONTINUED)
        return state

    def wait(self, rollout: Rollout, timeout_s: float, ignored: Ignored) -> MeshState:
        """Wait until all proxies have applied a written step. Returns the state in which they have."""
        with Progress() as progress:
            return self._wait(rollout, timeout_s, ignored, progress)

    def _wait(self, rollout: Rollout, timeout_s: float, ignored: Ignored, progress: Progress) -> MeshState:
        began = reported = time.monotonic()
        while True:
            asked = time.monotonic()
            state, now = self.read(()), time.monotonic()
            if rollout_of(state.view, state.mesh) != rollout:
                raise CommandError(_CONTINUED)
            if changed := undone(state, rollout):
                if now < began + timeout_s and all(each.startswith("MeshTrust ") for each in changed):
                    # A zone has reported its CA only now. The new token makes all proxies acknowledge it.
                    rollout = self.write(state, rollout) or rollout
                    time.sleep(POLL_S)
                    continue
                raise CommandError(
                    f"{', '.join(changed)}: changed in the meantime; run the command again to repeat the step"
                )
            if not (reasons := wait_reasons(state, rollout, ignored)):
                return state
            if now >= began + timeout_s:
                title = (
                    f"the step is not complete after {timeout_s:g} s; run the command again, or with --abort"
                )
                raise CommandError("\n* ".join([title, *reasons]))
            if now >= reported + REPORT_S:
                reported = now
                progress.show("")
                print(*(f"    waiting: {each}" for each in reasons), sep="\n", flush=True)
            progress.show(f"    waiting for {now - began:.0f} s: {reasons[0]}")
            time.sleep(max(POLL_S, now - asked))  # a large mesh is read less often

    def write_next(self, state: MeshState, rollout: Rollout) -> Rollout | None:
        """Write the step after an applied one. The mesh may have changed since the rollout began."""
        later = next_step(rollout)
        if later is not None and later.step == "issue":
            refuse_if_blocked(self.read(), rollout)
        return self.write(state, later)


def refuse_if_blocked(state: MeshState, rollout: Rollout) -> None:
    """Raise CommandError with all that the rollout would break."""
    if blockers := list(find_blockers(state, rollout)):
        raise CommandError(
            "\n* ".join(["requests would fail or be authorized differently; fix this first:", *blockers])
        )


def title_of(rollout: Rollout) -> str:
    """Return the line that names a step."""
    place = f"step {rollout.steps.index(rollout.step) + 1} of {len(rollout.steps)}"
    title = TITLES[rollout.step]
    if rollout.aborted:
        return f"aborting: {title.replace('old', 'abandoned').replace('new', 'former')}"
    return f"{place} ({rollout.step}): {title}"
