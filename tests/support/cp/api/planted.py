"""Policies and a proxy with credentials in every place that can hold one. Most contain the word "planted"."""

import base64
import json
import tempfile
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from chaos.waiting import eventually
from dp.ports import free_ports
from tests.support.policies.harness import DEADLINE_S, MESH, World
from tests.support.zones.traffic import MTLS

ALL = {"targetRef": {"kind": "Mesh"}}
LUA = """name: envoy.filters.http.lua
typedConfig:
  '@type': type.googleapis.com/envoy.extensions.filters.http.lua.v3.Lua
  defaultSourceCode: {inlineString: 'key = "planted-lua" function envoy_on_request(r) end'}
"""
# Envoy quotes the name when it rejects this cluster.
REJECTED = "name: planted-rejected\ntype: STATIC\nlbPolicy: CLUSTER_PROVIDED\n"
HEADER = {"add": [{"name": "x-key", "value": "Bearer planted-header"}]}
RULE = {
    "matches": [{"queryParams": [{"type": "Exact", "name": "key", "value": "planted-match"}]}],
    "default": {"filters": [{"type": "RequestHeaderModifier", "requestHeaderModifier": HEADER}]},
}
CHECK = {
    "http": {
        "path": "/up?key=planted-query",
        "requestHeadersToAdd": {"set": [{"name": "k", "value": "pl@n.t"}]},
    }
}
ZIPKIN = {"type": "Zipkin", "zipkin": {"url": "http://me:planted-url@127.0.0.1:9/api/v2/spans"}}
LOG = {"address": "127.0.0.1:9", "format": {"type": "Plain", "plain": "planted-log %START_TIME%"}}
PATCHES = [
    {"httpFilter": {"operation": "AddFirst", "value": LUA}},
    {"cluster": {"operation": "Add", "value": REJECTED}},
    {"cluster": {"operation": "Add", "value": "name: patched\ntype: STATIC\naltStatName: planted-patch\n"}},
]
POLICIES: dict[tuple[str, str], Any] = {
    ("meshhttproutes", "MeshHTTPRoute"): {
        "to": [{"targetRef": {"kind": "MeshService", "name": "web"}, "rules": [RULE]}]
    },
    ("meshhealthchecks", "MeshHealthCheck"): {"to": [{**ALL, "default": CHECK}]},
    ("meshtraces", "MeshTrace"): {
        "default": {"backends": [ZIPKIN], "tags": [{"name": "t", "literal": "planted-tag"}]}
    },
    ("meshaccesslogs", "MeshAccessLog"): {
        "to": [{**ALL, "default": {"backends": [{"type": "Tcp", "tcp": LOG}]}}]
    },
    ("meshproxypatches", "MeshProxyPatch"): {"default": {"appendModifications": PATCHES}},
    ("meshexternalservices", "MeshExternalService"): {
        "match": {"type": "HostnameGenerator", "port": 80, "protocol": "http"},
        "endpoints": [{"address": "127.0.0.1", "port": 9}],
        "extension": {"type": "other", "config": {"anything": "planted-extension"}},
        "tls": {
            "verification": {"clientCert": {"secret": "hidden"}, "clientKey": {"inlineString": "planted-key"}}
        },
    },
}


class Planted(World):
    environ = {
        "RAFTMESH_API_SERVER_AUTHN_OIDC_ISSUER": "https://127.0.0.1:9",
        "RAFTMESH_API_SERVER_AUTHN_OIDC_CLIENT_ID": "raftmesh",
        "RAFTMESH_API_SERVER_AUTHN_OIDC_CLIENT_SECRET": "planted-setting",
        "RAFTMESH_API_SERVER_AUTHN_OIDC_MAPPINGS": '[{"group": "platform", "memberOf": ["ops"]}]',
        "RAFTMESH_API_SERVER_AUTHN_TOKENS_ENABLE_ISSUER": "true",
        "RAFTMESH_API_SERVER_AUTHN_TOKENS_VALIDATOR_USE_SECRETS": "true",
        "RAFTMESH_API_SERVER_ROOT_URL": "http://me:planted-root@localhost",
    }


@pytest.fixture
async def planted_world() -> AsyncIterator[World]:
    """A mesh whose real Envoy `web` has loaded, or rejected, the credentials."""
    with tempfile.TemporaryDirectory(prefix="bundle-") as name:  # a Unix socket's path is short
        found = Planted(Path(name))
        try:
            await found.start({"mtls": MTLS})
            await _plant(found)
            yield found
        finally:
            await found.close()


async def _plant(world: World) -> None:
    own, outbound = free_ports(2)
    tags = {"kuma.io/service": "web", "kuma.io/protocol": "http"}
    await world.put("secrets", "Secret", "hidden", data=base64.b64encode(b"planted-secret").decode())
    await world.proxy(
        "web", {"inbound": [{"port": own, "tags": tags}], "outbound": [{"port": outbound, "tags": tags}]}
    )
    former = {"default": {"backends": [ZIPKIN], "tags": [{"name": "t", "literal": "planted-history"}]}}
    await world.put("meshtraces", "MeshTrace", "policy", spec=former)
    for (path, kind), spec in POLICIES.items():
        await world.put(path, kind, "policy", spec=spec)
    missing = {"lua", "header", "match", "query", "patch", "tag", "log", "rejected"}

    async def envoy_has_them() -> bool:
        dump = json.dumps(
            [await world.call("GET", f"/meshes/{MESH}/dataplanes/web/xds"), await world.streams()]
        )
        missing.difference_update({each for each in missing if f"planted-{each}" in dump})
        return not missing

    await eventually(envoy_has_them, "the secrets are in Envoy's configuration", DEADLINE_S)
