"""The cluster of cluster.sh, and its pods."""

from __future__ import annotations

import contextlib
import json
import os
import tempfile
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from chaos.commands import CommandFailed, missing, run
from chaos.outages.machines import Machine
from chaos.trials import RigFailed, until

Json = dict[str, Any]

SCRIPT = str(Path(__file__).with_name("cluster.sh"))
BUSYBOX = "rig.test/busybox:1"
START_S, POLL_S = 300.0, 1.0
_OF_DEBIAN = ("containerd", "ctr", "runc", "busybox", "iptables", "openssl", "sysctl")


def unavailable() -> str:
    """Why this machine cannot run a cluster, or ""."""
    if "KUBE_TOOLS" not in os.environ:
        return "KUBE_TOOLS is not set"
    if absent := missing(_OF_DEBIAN):
        return f"these programs are missing: {', '.join(absent)}"
    return "a cluster needs root" if os.geteuid() else ""


@dataclass(frozen=True)
class Pod:
    """A ready pod. pids: by the name of each running container, one of its processes as the test sees it."""

    name: str
    address: str
    pids: Mapping[str, int]

    @property
    def network(self) -> str:
        """The file of its network namespace."""
        return f"/proc/{min(self.pids.values())}/ns/net"

    def root(self, container: str) -> Path:
        """The root directory of a container."""
        return Path(f"/proc/{self.pids[container]}/root")


class Kubernetes:
    """A cluster whose node is a machine of a rig. Pods reach the other machines, with the node's address.

    pod_range: the addresses of its pods. All methods raise CommandFailed; those that wait, RigFailed.
    """

    def __init__(self, node: Machine) -> None:
        self.node, self.pod_range = node, f"10.244.{node.number}.0/24"
        self._environ = {
            "NODE_NETWORK": node.network.path(node.number),
            "NODE_IP": node.address,
            "PODS": self.pod_range,
        }

    async def _script(self, verb: str, *arguments: str, **environ: str) -> str:
        command = (SCRIPT, verb, str(self.node.directory), *arguments)
        return await run(*command, environ=self._environ | environ, timeout_s=START_S)

    async def start(self) -> None:
        """Start what does not run, and wait until the node takes pods."""
        await self._script("up")

    async def aclose(self) -> None:
        """End all processes. The logs stay in the directory of the node."""
        await self._script("down")

    async def image(self, name: str, files: Mapping[str, str], entrypoint: Sequence[str] = ()) -> None:
        """Import an image of busybox, files and their libraries. files: sources, by their path in the image."""
        items = (f"{source}={target}" for target, source in files.items())
        await self._script("image", name, *items, ENTRYPOINT=json.dumps(list(entrypoint)))

    async def kubectl(self, *arguments: str) -> str:
        """The output of kubectl, as the administrator."""
        return await self._script("run", "kubectl", *arguments)

    async def apply(self, *objects: Mapping[str, Any], namespace: str = "") -> None:
        """Create or change objects, in this order. namespace: of all of them, also of those that name none."""
        with tempfile.NamedTemporaryFile("w", dir=self.node.directory, suffix=".json") as file:
            json.dump({"apiVersion": "v1", "kind": "List", "items": objects}, file)
            file.flush()
            await self.kubectl(
                "apply", "--server-side", "--validate=strict", f"--namespace={namespace}", "-f", file.name
            )

    async def apply_when_ready(self, *objects: Mapping[str, Any]) -> None:
        """The same, repeated until it succeeds: a webhook or a namespace takes a moment to become ready."""
        last = ""

        async def is_applied() -> bool:
            nonlocal last
            try:
                await self.apply(*objects)
            except CommandFailed as error:
                last = str(error)
                return False
            return True

        try:
            await until("the API server accepts the objects", is_applied, START_S / 3, POLL_S)
        except RigFailed as error:
            raise RigFailed(f"{error}: {last}") from None

    async def pod(self, namespace: str, selector: str) -> Pod:
        """Wait for a ready pod. selector: of labels, such as "app=web"."""

        async def ready() -> Json | None:
            listed = json.loads(await self.kubectl("get", "pods", "-n", namespace, "-l", selector, "-ojson"))
            return next(filter(_is_ready, listed["items"]), None)

        found = await until(f"a pod with {selector} in {namespace} is ready", ready, START_S, POLL_S)
        status = found["status"]
        containers = (*status.get("initContainerStatuses", ()), *status["containerStatuses"])
        pids = {each["name"]: _pid(each["containerID"]) for each in containers if "running" in each["state"]}
        return Pod(found["metadata"]["name"], status["podIP"], pids)


def _is_ready(pod: Json) -> bool:
    conditions = pod["status"].get("conditions", ())
    return any(each["type"] == "Ready" and each["status"] == "True" for each in conditions)


def _pid(container_id: str) -> int:
    """The oldest process in the cgroup of a container."""
    for pid in sorted(int(each.name) for each in Path("/proc").glob("[0-9]*")):
        with contextlib.suppress(OSError):  # it has ended
            if container_id.removeprefix("containerd://") in Path(f"/proc/{pid}/cgroup").read_text():
                return pid
    raise RigFailed(f"the container {container_id} has no process")
