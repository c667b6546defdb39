"""`raftmesh doctor --bundle` has what a bug report needs, and none of the secrets that were planted."""

from __future__ import annotations

import asyncio
import base64
import json
import stat
import tarfile
import tempfile
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from aiohttp import web

from chaos.waiting import eventually
from dp.ports import free_ports
from raftmesh.cli.doctor import bundle
from tests.support.cli.running import Cli, Host
from tests.support.cp.worker import Api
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


def files_of(path: Path) -> dict[str, str]:
    with tarfile.open(path) as archive:
        opened = {each.name.removeprefix("raftmesh-bundle/"): archive.extractfile(each) for each in archive}
        return {name: file.read().decode() for name, file in opened.items() if file is not None}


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
async def world() -> AsyncIterator[World]:
    with tempfile.TemporaryDirectory(prefix="bundle-") as name:  # a Unix socket's path is short
        found = Planted(Path(name))
        try:
            await found.start({"mtls": MTLS})
            yield found
        finally:
            await found.close()


@pytest.mark.envoy
@pytest.mark.process
async def test_no_secret_of_any_kind_is_in_a_bundle(world: World, cli: Cli, tmp_path: Path) -> None:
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
    async with world.session.post(
        f"{world.api}/tokens/user", json={"name": "ann", "validFor": "1h"}
    ) as response:
        token = await response.text()
    await world.put(
        "meshtimeouts", "MeshTimeout", "t", spec={"to": [{**ALL, "default": {"idleTimeout": "1s"}}]}
    )
    await cli("delete", "meshtimeout", "t", "--reason", f"for {token}", "--cp-address", world.api)

    missing = {"lua", "header", "match", "query", "patch", "tag", "log", "rejected"}

    async def envoy_has_them() -> bool:
        dump = json.dumps(
            [await world.call("GET", f"/meshes/{MESH}/dataplanes/web/xds"), await world.streams()]
        )
        missing.difference_update({each for each in missing if f"planted-{each}" in dump})
        return not missing

    await eventually(envoy_has_them, "the secrets are in Envoy's configuration", DEADLINE_S)
    file = tmp_path / "bundle.tar.gz"
    ran = await cli("doctor", "--bundle", str(file), "--cp-address", world.api)
    files = files_of(file)
    assert "Wrote" in ran.err and stat.S_IMODE(file.stat().st_mode) == 0o600
    encoded = [base64.b64encode(each).decode()[:12] for each in (b"planted-secret", b"planted-key")]
    for name, text in files.items():
        for secret in ("planted", "pl@n.t", "PRIVATE KEY", token[-20:], *encoded):
            assert secret not in text, f"{name}: {text[max(text.find(secret) - 200, 0) :][:300]}"
    assert "x-key" in files["resources/meshhttproutes.json"]
    assert "envoy.filters.http.lua" in files[f"proxies/Dataplane-{MESH}-web/config-dump.json"]
    assert "server.live" in files[f"proxies/Dataplane-{MESH}-web/stats.txt"]
    assert "MeshTrace" in files["history.json"] and "apiServer" in files["replicas/1/settings.json"]
    assert {"doctor.json", "problems.json", "topology.json", "traffic.json"} <= files.keys()


async def test_bundle_lists_unreachable_or_hung_replicas_as_missing_and_includes_the_rest(
    api: Api, cli: Cli, host: Host, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    released = asyncio.Event()

    async def hang(request: web.Request) -> web.Response:
        await released.wait()
        return web.Response(status=503)

    monkeypatch.setattr(bundle, "REQUEST_S", 1.0)
    monkeypatch.chdir(tmp_path)
    await api.mesh()
    addresses = ("--cp-address", "http://me:planted@127.0.0.1:9", "--cp-address", await host(hang))
    ran = await cli("doctor", *addresses, "--bundle", api=api)
    released.set()
    files = files_of(next(tmp_path.glob("raftmesh-bundle-2*.tar.gz")))
    assert ran.status == 1 and "planted" not in "".join(files.values())
    assert (
        "replicas/1/version.json" in files["missing.txt"]
        and "replicas/2/version.json" in files["missing.txt"]
    )
    assert {"replicas/3/cluster.json", "resources/meshes.json", "doctor.json"} <= files.keys()


async def test_bundle_is_partial_without_replicas_and_fails_on_an_unwritable_path(
    cli: Cli, tmp_path: Path
) -> None:
    await cli("doctor", "--cp-address", "http://127.0.0.1:9", "--bundle", str(tmp_path / "b"))
    assert files_of(tmp_path / "b").keys() == {"doctor.json", "client.json", "missing.txt"}
    ran = await cli("doctor", "--cp-address", "http://127.0.0.1:9", "--bundle", str(tmp_path / "no" / "b"))
    assert (ran.status, "--bundle: cannot write" in ran.err) == (1, True)
