"""Write numbered changes on Global, to verify that syncing to zones loses, duplicates and deletes nothing.

Each write gives one of a few policies a new number. The policies select no proxy, so only the sync is exercised.
"""

import asyncio
import itertools
import uuid
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

import orjson

from raftmesh.demo.client import FAILURES, Api, ApiError
from raftmesh.demo.cluster import Cluster, Replica
from raftmesh.demo.proxies import MESH

KIND, PREFIX = "MeshTimeout", "counted-"
POLICIES = 100
RETRY_S = 0.05
# What a zone shares with Global. None of these is deleted during the scenario.
LASTING = ("Mesh", "MeshTrafficPermission", KIND, "Dataplane", "ZoneIngress")


def policy(number: int) -> dict[str, Any]:
    """Return the policy that the write with this number changes."""
    nobody = {"kind": "Dataplane", "labels": {"team": "nobody"}}
    default = {"connectionTimeout": f"{number + 1}ms"}
    spec = {"targetRef": nobody, "to": [{"targetRef": {"kind": "Mesh"}, "default": default}]}
    return {"type": KIND, "mesh": MESH, "name": f"{PREFIX}{number % POLICIES}", "spec": spec}


def number_of(document: Mapping[str, Any]) -> int:
    """Return the sequence number of the write that last changed a policy."""
    return int(str(document["spec"]["to"][0]["default"]["connectionTimeout"]).removesuffix("ms")) - 1


@dataclass
class Changes:
    """Writes numbered changes to Global, and tells which of them a zone lacks or has twice."""

    api: Api
    global_: Cluster
    written: int = 0
    ending: asyncio.Event = field(default_factory=asyncio.Event)

    async def stream(self) -> None:
        """Write one change after another until `ending` is set, through whichever replica answers."""
        while not self.ending.is_set():
            await self.write(1)

    async def write(self, count: int) -> None:
        """Write `count` changes, at most POLICIES, in one transaction. It is repeated until it is acknowledged."""
        numbers = range(self.written, self.written + count)
        operations = [{"op": "put", "resource": policy(number)} for number in numbers]
        request_id = str(uuid.uuid4())
        for replica in itertools.cycle(self.global_.replicas):
            try:
                await self.api.transact(replica.api, operations, request_id)
                break
            except (ApiError, *FAILURES):
                await asyncio.sleep(RETRY_S)
        self.written += count

    async def has_all(self, replica: Replica) -> bool:
        """Return whether a replica of a zone has the latest content of every policy."""
        latest = max(0, self.written - POLICIES)
        numbers = await numbers_in(self.api, replica)
        return numbers == set(range(latest, self.written))

    async def faults(self, replica: Replica) -> list[str]:
        """Describe the lost, duplicated and deleted changes in a zone replica's history."""
        return violations_in(await history(self.api, replica), self.written)


def violations_in(events: Sequence[Mapping[str, Any]], written: int) -> list[str]:
    """Return one line each for the lost, duplicated and deleted changes in a zone's events, if there are any.

    Args:
        written: The number of changes written on Global.
    """
    puts = Counter(number_of(event["resource"]) for event in events if _is_counted(event))
    violations: dict[str, list[Any]] = {
        "lost": sorted(set(range(written)) - set(puts)),
        "doubled": sorted(number for number, times in puts.items() if times > 1),
        "deleted": deleted_resources(events),
    }
    return [f"{len(found)} {what}: {found[:5]}" for what, found in violations.items() if found]


def deleted_resources(events: Iterable[Mapping[str, Any]]) -> list[str]:
    """Return the deleted resources of the kinds that the scenario must never delete."""
    return [f"{e['type']} {e['name']}" for e in events if e["op"] == "delete" and e["type"] in LASTING]


def _is_counted(event: Mapping[str, Any]) -> bool:
    return (event["op"], event["type"]) == ("put", KIND) and str(event["name"]).startswith(PREFIX)


async def numbers_in(api: Api, replica: Replica) -> set[int]:
    """Return the sequence numbers that a replica's numbered policies currently hold."""
    page = await api.get(replica.api, f"/meshes/{MESH}/meshtimeouts?size=1000&name={PREFIX}")
    return {number_of(document) for document in page["items"]}


async def history(api: Api, replica: Replica) -> list[dict[str, Any]]:
    """Return all events in the log of a replica."""
    text = await api.get(replica.api, "/history?format=jsonl")
    return [orjson.loads(line) for line in str(text).splitlines()]
