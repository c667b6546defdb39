"""A store full of known keys, and then everything that a control plane says, searched for them."""

import asyncio
import base64
import contextlib
import logging
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from chaos.stored_resources import transaction_of, unvalidated
from cp.auth.rights import Right
from cp.auth.tokens import new_key
from cp.process.logs import JsonFormatter, TextFormatter
from mesh.redaction import may_hold_keys
from mesh.registry import KINDS
from scripts.reference.routes import all_routes
from tests.support.certificates import make_certificate
from tests.support.cp.worker import Api, ApiFactory

STRANGER = {"X-Forwarded-For": "10.0.0.1"}
ADMIN: dict[str, str] = {}
MESH = "default"
SETTINGS = {
    "RAFTMESH_API_SERVER_AUTHN_OPEN_TO_NETWORK": "true",
    "RAFTMESH_API_SERVER_AUTHN_TOKENS_ENABLE_ISSUER": "true",
    "RAFTMESH_DP_SERVER_AUTHN_DP_PROXY_DP_TOKEN_ENABLE_ISSUER": "true",
    "RAFTMESH_DP_SERVER_AUTHN_ZONE_PROXY_ZONE_TOKEN_ENABLE_ISSUER": "true",
    "RAFTMESH_LOG_ACCESS": "true",
}
# Made by the control plane itself.
OWN = [
    ("GlobalSecret", "", "user-token-signing-key-1"),
    ("GlobalSecret", "", "zone-token-signing-key-1"),
    ("GlobalSecret", "", "admin-user-token"),
    ("Secret", MESH, "dataplane-token-signing-key-default-1"),
    ("Secret", MESH, "default.ca-builtin-key-own"),
]
INLINE = new_key().decode()
PASSWORD = "known-password-of-nobody-else"


def encoded(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def documents(certificate: str, key: str) -> list[dict[str, Any]]:
    """Resources with keys in them, and such as refer to keys."""
    provided = {"cert": {"inlineString": certificate}, "key": {"inlineString": INLINE}}
    backends = [{"name": "own", "type": "builtin"}, {"name": "given", "type": "provided", "conf": provided}]
    external = {
        "match": {"type": "HostnameGenerator", "port": 443, "protocol": "tcp"},
        "endpoints": [{"address": "10.9.9.9", "port": 443}],
        "tls": {
            "enabled": True,
            "verification": {
                "caCert": {"secret": "password"},  # no form tells that this is one
                "clientCert": {"secret": "pair"},
                "clientKey": {"secret": "pair"},
            },
        },
    }
    listener = {"port": 8443, "protocol": "HTTPS", "tags": {"a": "b"}}
    listener["tls"] = {
        "mode": "TERMINATE",
        "certificates": [{"secret": "pair"}, {"inlineString": certificate + INLINE}],
    }
    egress = {"type": "ZoneEgress", "address": "10.0.0.1", "port": 10002, "state": "Ready"}
    gateway = {"address": "10.0.0.2", "gateway": {"type": "BUILTIN", "tags": {"kuma.io/service": "edge"}}}
    return [
        {"type": "Mesh", "name": MESH, "mtls": {"enabledBackend": "own", "backends": backends}},
        {"type": "Secret", "mesh": MESH, "name": "pair", "data": encoded(certificate + key)},
        {"type": "Secret", "mesh": MESH, "name": "password", "data": encoded(PASSWORD)},
        {"type": "GlobalSecret", "name": "password", "data": encoded(PASSWORD)},
        {"type": "MeshExternalService", "mesh": MESH, "name": "x", "spec": external},
        {
            "type": "MeshGateway",
            "mesh": MESH,
            "name": "edge",
            "selectors": [{"match": {"kuma.io/service": "edge"}}],
            "conf": {"listeners": [listener]},
        },
        {
            "type": "Dataplane",
            "mesh": MESH,
            "name": "x",
            "labels": {"kuma.io/listener-zoneegress": "enabled"},
            "networking": {"address": "10.0.0.1", "listeners": [egress]},
        },
        {"type": "DataplaneInsight", "mesh": MESH, "name": "x"},
        {"type": "Dataplane", "mesh": MESH, "name": "edge", "networking": gateway},
        {"type": "DataplaneInsight", "mesh": MESH, "name": "edge"},
    ]


async def fill(api: Api, wanted: list[dict[str, Any]]) -> None:
    """Store them as they are: some are the control plane's own to write, some an earlier version let in."""
    await api.store.submit(transaction_of(*(unvalidated(document) for document in wanted)))
    live = api.worker.live
    while any(live.view.get(*key) is None for key in OWN):
        assert await live.wait_for(live.index + 1, 30.0), [key for key in OWN if live.view.get(*key) is None]


def needles(api: Api, *more: str) -> set[str]:
    """Parts of every key that is stored: of its text, and of its base64."""
    texts = {INLINE, PASSWORD, *more}
    for kind in ("Secret", "GlobalSecret"):
        for secret in api.worker.live.view.list(kind):
            text = secret.spec.value().decode()
            if "BEGIN CERTIFICATE" not in text or "PRIVATE KEY" in text:
                texts.add(text)
    found = set()
    for text in texts:
        secret_part = text.partition("PRIVATE KEY-----")[2] or text
        lines = [line for line in secret_part.splitlines() if line]
        found.add(lines[len(lines) // 2][:40])
        whole = encoded(text)
        found.add(whole[-60:-10] if len(whole) > 80 else whole)
    return found


def paths(api: Api) -> Iterator[tuple[Right, str]]:
    """Every path that can be read, with names of what is there."""
    names = {
        kind.path: [each.name for each in api.worker.live.view.list(kind.name)] for kind in KINDS.values()
    }
    for method, path, right in {(each.method, each.template, each.right) for each in all_routes()}:
        if method != "GET":
            continue
        scoped = path.startswith("/meshes/{mesh}/")
        kinds = [kind for kind in KINDS.values() if kind.path and (kind.scope == "mesh" or not scoped)]
        if right is not Right.READ_RESOURCES:
            kinds = [kind for kind in kinds if may_hold_keys(kind.name) or kind.name == "Dataplane"]
        for plural in [kind.path for kind in kinds] if "{plural}" in path else [""]:
            for name in names.get(plural or "dataplanes") or ["x"]:
                concrete = path.replace("{plural}", plural).replace("{name}", name).replace("{mesh}", MESH)
                yield right, re.sub(r"{\w+}", "x", concrete)


QUERIES = ("", "?format=k8s", "?include=changes&format=jsonl", "?size=1000")


async def everything_read(
    api: Api, who: dict[str, str], *, with_resources: bool
) -> Iterator[tuple[str, str]]:
    told = []
    for right, path in dict.fromkeys(paths(api)):
        shows_keys = right is Right.OPERATE or (right is Right.READ_RESOURCES and path != "/history")
        if shows_keys and not with_resources:
            continue
        for query in QUERIES if right is Right.READ_RESOURCES else ("",):
            told.append((path + query, (await api.get(path + query, headers=who)).text))
    return iter(told)


async def explained(api: Api, who: dict[str, str]) -> Iterator[tuple[str, str]]:
    told = []
    for proxy in ("x", "edge"):
        at = f"/meshes/{MESH}/dataplanes/{proxy}"
        config = (await api.get(f"{at}/_config", headers=who)).json["xds"]
        assert config, proxy
        for kind, resources in config.items():
            for name in resources:
                answer = await api.get(f"{at}/_explain", headers=who, params={"type": kind, "resource": name})
                told.append((f"{at} {kind} {name}", answer.text))
    return iter(told)


async def watched(api: Api, path: str, who: dict[str, str]) -> str:
    """What a watch says from the first index that is kept, or with its snapshot, until it falls silent."""
    text = ""
    async with api.session.get(api.base + path, headers=who) as response:
        with contextlib.suppress(TimeoutError):
            while not response.content.at_eof():
                async with asyncio.timeout(0.5):
                    text += (await response.content.readany()).decode()
    assert "event: " in text or response.status != 200
    return text


async def written(api: Api, who: dict[str, str], document: dict[str, Any]) -> Iterator[tuple[str, str]]:
    """Answers to writes: a dry run, a conflict, a fault beside a key."""
    wrong = {**document, "mtls": {**document["mtls"], "enabledBackend": "none"}}
    path = f"/meshes/{MESH}"
    plain = {"type": "Mesh", "name": MESH}
    dry = await api.call("POST", "/transactions?dryRun=true", [plain], headers=who)
    conflict = await api.put(path, plain, headers=who | {"If-Match": '"9999"'})
    fault = await api.put(path, wrong, headers=who)
    assert (conflict.status, fault.status) == (412, 400), (conflict.text, fault.text)
    return iter([("dry run", dry.text), ("conflict", conflict.text), ("fault", fault.text)])


@pytest.mark.slow
async def test_no_api_response_leaks_private_key_material(
    make_api: ApiFactory, caplog: pytest.LogCaptureFixture, tmp_path_factory: pytest.TempPathFactory
) -> None:
    certificate = make_certificate(tmp_path_factory.mktemp("pair"))
    with caplog.at_level(logging.DEBUG):
        api = await make_api(**SETTINGS)
        stored = documents(Path(certificate.cert_path).read_text(), Path(certificate.key_path).read_text())
        await fill(api, stored)
        issued = await api.call("POST", "/tokens/user", {"name": "jane", "validFor": "1h"})
        jane = {"Authorization": f"Bearer {issued.text}"}
        known = needles(api, issued.text.rpartition(".")[2])
        told: list[tuple[str, str]] = []
        for who in (STRANGER, jane, ADMIN):
            told += await everything_read(api, who, with_resources=who is not ADMIN)
            told += await explained(api, who)
            for path in ("/history?watch=true&since=0", "/secrets?watch=true", "/meshes?watch=true"):
                told.append((path, await watched(api, path, who)))
            told += await written(api, who, stored[0])
        diagnostics = f"http://127.0.0.1:{api.worker.ports['diagnostics.serverPort']}"
        async with api.session.get(f"{diagnostics}/metrics") as response:
            told.append(("diagnostics", await response.text()))
    for formatter in (TextFormatter("%(name)s: %(message)s"), JsonFormatter("cp")):
        told += [(f"log of {record.name}", formatter.format(record)) for record in caplog.records]
    assert len(known) > 12
    assert len(told) > 500
    shown = [(where, needle) for where, text in told for needle in known if needle in text]
    assert shown == []
    # The search finds what is there: whoever may read a secret sees it.
    (allowed,) = [(await api.get(f"/meshes/{MESH}/secrets/pair")).text]
    assert any(needle in allowed for needle in known)
