"""A replica as a pod of its StatefulSet: the names and addresses of its peers, and their record in the API server."""

import asyncio
import base64
import re
from collections.abc import Iterable
from typing import Any

import msgspec

from cp.net.fetch import FetchError, fetch, open_session
from cp.runtime.settings.ports import Unusable
from cp.runtime.settings.schema import Config, StatefulSet
from kube.api.client import Api
from kube.api.objects import SECRET, ApiKind
from kube.replicas.formation import Holds, Record
from raftstore.net.certificates import CA_CERT, CA_KEY

STATEFUL_SET = ApiKind("apps", "v1", "StatefulSet", "statefulsets")
CLAIM = ApiKind("", "v1", "PersistentVolumeClaim", "persistentvolumeclaims")
RECOVER_FROM = "raftmesh.io/recover-from"
PROBE_TIMEOUT_S = 1.0
_STATE = "replicas.json"


class _State(msgspec.Struct, rename="camel"):
    """The content of `replicas.json` in the replicas' bootstrap Secret: volume states and Raft cluster history."""

    replicas: dict[str, Holds] = {}
    cluster_id: str = ""
    former: tuple[str, ...] = ()
    recovered_index: int = 0


class Pod:
    """This replica's access to its StatefulSet, its peers and their bootstrap Secret. Requests raise ApiFailure."""

    def __init__(self, config: Config, api: Api) -> None:
        self.config, self.api = config, api
        self.name, self.namespace = config.raft.node_id, config.system_namespace
        self.settings: StatefulSet = config.raft.stateful_set

    def is_of_stateful_set(self, name: str) -> bool:
        """Return whether a replica is a pod of the StatefulSet, not one that an operator has added elsewhere."""
        return re.fullmatch(rf"{re.escape(self.settings.name)}-[0-9]+", name) is not None

    def address_of(self, name: str) -> str:
        """Return the HOST:PORT at which other replicas reach a pod."""
        return name + self.config.raft.advertise.removeprefix(self.name)

    def host_of(self, name: str) -> str:
        """Return the DNS name of a pod."""
        return self.address_of(name).rpartition(":")[0]

    async def wanted(self) -> list[str]:
        """Return the names of the pods that the StatefulSet should have; none if it is being deleted."""
        found = await self.api.get(STATEFUL_SET, self.namespace, self.settings.name)
        if found is None or found["metadata"].get("deletionTimestamp"):
            return []
        return [f"{self.settings.name}-{ordinal}" for ordinal in range(found["spec"]["replicas"])]

    async def is_service_empty(self) -> bool:
        """Return whether Kubernetes considers no pod of the StatefulSet ready."""
        found = await self.api.get(STATEFUL_SET, self.namespace, self.settings.name)
        return found is not None and not (found.get("status") or {}).get("readyReplicas")

    async def has_claim(self, name: str) -> bool:
        """Return whether the PersistentVolumeClaim of the named replica still exists."""
        return await self.api.get(CLAIM, self.namespace, f"data-{name}") is not None

    async def ready(self, names: Iterable[str]) -> list[str]:
        """Probe `/ready` on the named replicas, and return those that a Raft quorum confirms to be up to date."""
        port = self.config.diagnostics.server_port

        async def if_ready(name: str) -> str:
            host = "localhost" if name == self.name else self.host_of(name)
            try:
                response = await fetch(session, f"http://{host}:{port}/ready", bytes_max=1 << 16)
            except FetchError:
                return ""
            return name if response.status == 200 else ""

        async with open_session(timeout_s=PROBE_TIMEOUT_S) as session:
            return list(filter(None, await asyncio.gather(*map(if_ready, names))))

    async def read(self) -> Record:
        """Read the replicas' shared bootstrap state (volume states, cluster ID and CA) from its Kubernetes Secret.

        The result is empty if the Secret does not exist. Raises Unusable if it cannot be decoded.
        """
        secret = await self.api.get(SECRET, self.namespace, self.settings.secret)
        if secret is None:
            return Record()
        data = {key: base64.b64decode(value) for key, value in (secret.get("data") or {}).items()}
        try:
            state = msgspec.json.decode(data.get(_STATE, b"{}"), type=_State)
        except msgspec.DecodeError as error:
            raise Unusable(
                f"Secret {self.settings.secret}: {_STATE} cannot be read ({error}); delete the Secret, and the "
                "replicas that have data create it again"
            ) from error
        meta = secret["metadata"]
        return Record(
            *(state.replicas, data.get(CA_CERT, b""), data.get(CA_KEY, b""), state.cluster_id, state.former),
            recover_from=(meta.get("annotations") or {}).get(RECOVER_FROM, ""),
            recovered_index=state.recovered_index,
            version=meta["resourceVersion"],
        )

    async def write(self, record: Record) -> None:
        """Write the replicas' shared bootstrap state to its Kubernetes Secret, with optimistic concurrency.

        Raises ApiFailure with the code 409 or 404 if the Secret was changed or deleted since it was read.
        """
        state = msgspec.json.encode(
            _State(dict(record.replicas), record.cluster_id, record.former, record.recovered_index)
        )
        files = {_STATE: state, CA_CERT: record.ca, CA_KEY: record.key}
        data = {key: base64.b64encode(value).decode() for key, value in files.items() if value}
        name, meta = self.settings.secret, dict[str, Any]()
        if record.version:
            meta = {
                "resourceVersion": record.version,
                "annotations": {RECOVER_FROM: record.recover_from or None},
            }
            await self.api.patch(SECRET, self.namespace, name, {"metadata": meta, "data": data})
        else:
            meta = {"name": name, "namespace": self.namespace}
            await self.api.create(SECRET, {"metadata": meta, "data": data})
