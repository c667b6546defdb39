"""Identifies the proxy of a stream from what its node reports, with limits on its size."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

import msgspec
import orjson

from cp.proxies.lifecycle.reported_admin import reported_admin
from dp.reports import PREDECESSORS, RUN_ID
from mesh.kinds.observability.insights import Version
from mesh.proxies.credential import Credential
from mesh.proxies.types import KIND_OF_TYPE, PROXYLESS_FEATURE, SIDECAR, type_in
from mesh.resource import CREDENTIAL, ResourceKey
from xds.config_source import NodeInfo, StreamRefused

RESOURCE_BYTES_MAX = 1 << 20
METADATA_BYTES_MAX = 8 << 10  # of a node in its insight; Kuma's data-plane runner sends about 1 KiB


@dataclass(frozen=True, slots=True)
class NodeIdentity:
    """The proxy of a stream.

    document: the resource that it sent, if any. version, metadata: recorded in its insight, and so is
    credential, if it needed a token. run_id: see dp/reports.py; "" for other runners. may_listen: it has a
    configuration already, or is no Envoy, so that its acknowledgements say nothing about listeners.
    source_address: the IP address from which it connects; "" if that is unknown.
    """

    kind: str
    mesh: str
    name: str
    document: Mapping[str, Any] | None = None
    version: Version | None = None
    metadata: Mapping[str, Any] = field(default_factory=dict)
    credential: Credential | None = None
    run_id: str = ""
    may_listen: bool = True
    source_address: str = ""

    @property
    def key(self) -> ResourceKey:
        return ResourceKey(self.kind, self.mesh, self.name)

    @property
    def is_successor(self) -> bool:
        """Whether this is a new Envoy that starts beside the serving one, in order to replace it (ADR 151)."""
        return not self.may_listen and bool(self.metadata.get(PREDECESSORS))

    def is_predecessor_of(self, metadata: Mapping[str, Any] | None) -> bool:
        """Return whether the Envoy with this node metadata replaces this one."""
        run_ids = (metadata or {}).get(PREDECESSORS)
        # Without a run ID, only its configuration tells the replaced Envoy from a later one.
        is_identified = bool(self.run_id) or self.may_listen
        return is_identified and isinstance(run_ids, list) and self.run_id in run_ids

    @property
    def recorded(self) -> dict[str, Any] | None:
        """The metadata of its insight."""
        own = {CREDENTIAL: msgspec.to_builtins(self.credential)} if self.credential is not None else {}
        return {**self.metadata, **own} or None


def key_of(node: NodeInfo) -> ResourceKey:
    """Return the key of the proxy that a node is. Raises StreamRefused("INVALID_ARGUMENT")."""
    mesh, separator, name = node.id.partition(".")
    proxy_type = type_in(node.metadata)
    if not separator or not name or proxy_type not in KIND_OF_TYPE or bool(mesh) != (proxy_type == SIDECAR):
        raise StreamRefused(
            "INVALID_ARGUMENT", f"node.id: {node.id!r} must be <mesh>.<name> (zone proxies: .<name>)"
        )
    return ResourceKey(KIND_OF_TYPE[proxy_type], mesh, name)


def proxy_of(node: NodeInfo) -> NodeIdentity:
    """Return the identity of a node. Raises StreamRefused("INVALID_ARGUMENT")."""
    kind, mesh, name = key_of(node)
    raw = node.metadata.get("dataplane.resource")
    document = None
    if raw:
        if not isinstance(raw, str) or len(raw) > RESOURCE_BYTES_MAX:
            raise StreamRefused(
                "INVALID_ARGUMENT", f"dataplane.resource: must be JSON of at most {RESOURCE_BYTES_MAX} bytes"
            )
        try:
            document = orjson.loads(raw)
        except orjson.JSONDecodeError as error:
            raise StreamRefused("INVALID_ARGUMENT", f"dataplane.resource: is not JSON: {error}") from None
        if not isinstance(document, dict):
            raise StreamRefused("INVALID_ARGUMENT", "dataplane.resource: must be a JSON object")
    version = _version(node.metadata.get("version"))
    recorded, may_listen = _recorded(node, document), node.resumed or not node.version
    return NodeIdentity(
        kind, mesh, name, document, version, recorded, None, run_id_in(node), may_listen, node.address
    )


def is_proxyless_node(node: NodeInfo) -> bool:
    """Return whether a node is the runner of a proxyless workload."""
    features = node.metadata.get("features")
    return isinstance(features, list) and PROXYLESS_FEATURE in features


def run_id_in(node: NodeInfo) -> str:
    """Return what identifies the Envoy process of a node, if its runner can deregister; otherwise ""."""
    run_id = node.metadata.get(RUN_ID)
    return run_id if isinstance(run_id, str) and re.fullmatch("[0-9a-f]{32}", run_id) else ""


def _version(reported: Any) -> Version | None:
    """The software versions of a proxy; None if they are missing, invalid or too large for an insight."""
    if not reported or len(orjson.dumps(reported)) > METADATA_BYTES_MAX:
        return None
    try:
        return msgspec.convert(reported, Version)
    except msgspec.ValidationError:
        return None


# Metadata that is stored elsewhere: the resource as a record, the version with each subscription. The
# credential is what the control plane found.
_RECORDED_ELSEWHERE = ("dataplane.resource", "version", RUN_ID, CREDENTIAL)


def _recorded(node: NodeInfo, document: Mapping[str, Any] | None) -> dict[str, Any]:
    """The metadata of a node for its insight, from which any replica can derive the proxy's configuration.

    Empty if it exceeds the limit: insights are written at each connection. Tokens are never recorded.
    """
    recorded = {
        key: value
        for key, value in node.metadata.items()
        if key not in _RECORDED_ELSEWHERE and "token" not in key.lower()
    }
    recorded |= reported_admin(node, document)
    return recorded if len(orjson.dumps(recorded)) <= METADATA_BYTES_MAX else {}
