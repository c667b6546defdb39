"""Keys and credentials are shown only on request, and only to those who may change them."""

import asyncio
import base64
import contextlib
import time
from collections.abc import Iterator
from itertools import product
from typing import Any

import aiohttp
import orjson
import pytest

from chaos.builders import MTLS, TRANSPARENT, dataplane, mesh, mesh_service, policy, secret
from cp.api.routing import PARAMETER, Route
from cp.auth.builtin_roles import PREFIX
from cp.auth.rights import Right
from cp.auth.tokens import new_key
from cp.pki.certificates.x509 import Ca, Pair, new_ca, self_signed
from mesh.registry import KINDS
from scripts.reference.routes import all_routes
from tests.support.cli.running import Cli
from tests.support.cp.api.planted import LOG, POLICIES, ZIPKIN, planted_world
from tests.support.cp.api.resources.history import forget_recent_commits
from tests.support.cp.auth.access import SETTINGS, apply, binding, role, until_there, user
from tests.support.cp.auth.endpoints import store
from tests.support.cp.worker import Api, ApiFactory
from tests.support.identity.documents import DAY_S, identity, inline
from tests.support.policies.harness import World

__all__ = ["planted_world"]

MARKERS = ("planted", "pl@n.t", b"planted".hex(), base64.b64encode(b"plante").decode())
PUBLIC = (Right.NOTHING, Right.JOIN_TOKEN, Right.SIGN_IN_CODE, Right.LOGIN)
READERS = (PREFIX + "read-only", PREFIX + "service-owner:default:other")
OWNER = PREFIX + "mesh-owner:default"
WEB = "kri_msvc_default_default__web_80"
EVERYWHERE = {"targetRef": {"kind": "Mesh"}}
REJECTION = {"type": "cluster", "name": "x", "message": "cluster 'planted-rejected' has no load balancer"}


def routing(*values: str) -> dict[str, Any]:
    rules = [
        {"matches": [{"headers": [{"name": "x-key", "value": value}]}], "default": {}} for value in values
    ]
    return {"to": [{"targetRef": {"kind": "MeshService", "name": "web"}, "rules": rules}]}


def documents() -> list[dict[str, Any]]:
    """Return resources that have a credential in each kind of field."""
    tracing = {"backends": [{"name": "z", "type": "zipkin", "conf": ZIPKIN["zipkin"]}]}
    logging = {
        "backends": [
            {"name": "l", "type": "tcp", "format": "planted-format", "conf": {"address": LOG["address"]}}
        ]
    }
    header = {"set": [{"name": "x-key", "value": "planted-limit"}]}
    limit = {"requestRate": {"num": 1, "interval": "1s"}, "onRateLimit": {"headers": header}}
    retry = {"http": {"retriableRequestHeaders": [{"name": "x-key", "value": "planted-retry"}]}}
    check = {"tcp": {"send": "planted-send", "receive": ["planted-receive"]}}
    provider = {"issuer": "i", "jwks": {"url": "https://localhost/keys?key=planted-jwks"}}
    provider["audiences"] = ["web"]
    rego = {"rego": {"inlineString": 'package p\nallow := input.key == "planted-rego"'}}
    application = {"port": 81, "path": "/metrics?key=planted-metrics"}
    return [
        mesh(mtls=MTLS, meshServices={"mode": "Exclusive"}, tracing=tracing, logging=logging),
        dataplane("web", protocol="http", networking=TRANSPARENT),
        mesh_service("web")
        | {
            "spec": {
                "selector": {"dataplaneTags": {"kuma.io/service": "web"}},
                "ports": [{"port": 80, "appProtocol": "http"}],
            }
        },
        secret("hidden", b"planted-secret"),
        *(policy(kind, "policy", **spec) for (_, kind), spec in POLICIES.items()),
        policy("MeshHTTPRoute", "matches", **routing("planted-one", "planted-two")),
        policy("MeshHealthCheck", "tcp", to=[EVERYWHERE | {"default": check}]),
        policy(
            "MeshRateLimit",
            "policy",
            targetRef={"kind": "Dataplane"},
            rules=[{"default": {"local": {"http": limit}}}],
        ),
        policy("MeshRetry", "policy", to=[EVERYWHERE | {"default": retry}]),
        policy(
            "MeshJWT",
            "policy",
            targetRef={"kind": "Dataplane"},
            rules=[{"default": {"providers": [provider]}}],
        ),
        policy("MeshOPA", "policy", default={"appendPolicies": [rego]}),
        policy("MeshMetric", "policy", default={"applications": [application]}),
    ]


@pytest.fixture
async def tenants(make_api: ApiFactory) -> Api:
    api = await make_api(**SETTINGS, RAFTMESH_API_SERVER_ROOT_URL="http://me:planted-root@localhost")
    await until_there(api, "GlobalSecret", "user-token-signing-key-1")
    return api


@pytest.fixture
async def planted(tenants: Api) -> Api:
    """A mesh with credentials in its policies, in their history, and in the errors of its proxy."""
    former = policy("MeshHTTPRoute", "matches", **routing("planted-former"))
    for transaction in ([mesh(), former], documents()):
        answer = await apply(tenants, *transaction)
        assert answer.status == 200, answer.text
    for message in ("planted-former is invalid", REJECTION["message"]):
        status = {"rejections": [REJECTION | {"message": message}]}
        streams = [{"id": "1", "connectTime": "2026-01-01T00:00:00Z", "status": status}]
        await store(
            tenants, {"type": "DataplaneInsight", "mesh": "default", "name": "web", "subscriptions": streams}
        )
    return tenants


def paths_of(route: Route, index: int) -> Iterator[str]:
    """Yield a route's path with each combination of its variable parts, and with each query that it understands."""
    values = {
        "mesh": ["default"],
        "name": ["web", "policy"] if "{mesh}" in route.path else ["default"],
        "plural": [kind.path for kind in KINDS.values() if kind.path],
        "kri": ["kri_mhttpr_default_default__policy_"],
        "inbound": ["kri_dp_default_default__web_80"],
        "outbound": [WEB],
        "route": ["kri_mhttpr_default_default__policy_rule_0"],
    }
    queries = (
        f"at={index - 3}", "to=1", "from=1", "format=k8s", "format=json",
        "format=jsonl&include=changes", "include=changes", "include=diff&shadow=true", "advice=true",
        "watch=true", "watch=true&since=1&include=changes", *(f"undo={commit}" for commit in range(index)),
    )  # fmt: skip
    understood = {parameter["name"] for parameter in route.operation.parameters}
    parts = {
        name: pattern.split("|") if pattern else values.get(name, ["web"])
        for name, pattern in PARAMETER.findall(route.path)
    }
    for chosen in product(*parts.values()):
        path = route.template.format(**dict(zip(parts, chosen, strict=True)))
        yield path
        yield from (f"{path}?{query}" for query in queries if query.partition("=")[0] in understood)


async def responses(base: str, headers: dict[str, str]) -> dict[str, str]:
    """Return the response of every route, by its method and path. Of a stream, it has what was sent at once."""
    found = {}
    async with aiohttp.ClientSession(base, headers=headers) as session, aiohttp.ClientSession(base) as admin:
        async with admin.get("/meshes") as response:
            index = int(response.headers["X-Raftmesh-Index"])
        for route in all_routes():
            # Administrators only read, and the logout would end the token.
            if route.right in PUBLIC or route.path == "/logout" or not (headers or route.method == "GET"):
                continue
            for path in () if route.right is Right.TAP and not headers else paths_of(route, index):
                response = await session.request(route.method, path)
                if response.content_type == "text/event-stream":
                    text = await stream_text(response)
                else:
                    text = await response.text()
                response.close()
                found[f"{route.method} {path}"] = text
        for kind in orjson.loads(found["GET /meshes/default/dataplanes/web/_explain"])["resources"].items():
            for name in kind[1]:
                parameters = {"type": kind[0], "resource": name}
                async with session.get(
                    "/meshes/default/dataplanes/web/_explain", params=parameters
                ) as response:
                    found[f"GET _explain?{name}"] = await response.text()
    return found


async def stream_text(response: aiohttp.ClientResponse) -> str:
    chunks = []
    with contextlib.suppress(TimeoutError):
        while not response.content.at_eof():
            async with asyncio.timeout(0.02):
                chunks.append(await response.content.readany())
    return b"".join(chunks).decode()


def leaks(found: dict[str, str]) -> dict[str, str]:
    return {
        request: text[max(text.find(marker) - 100, 0) :][:160]
        for request, text in found.items()
        for marker in MARKERS
        if marker in text
    }


@pytest.mark.slow
async def test_no_route_shows_credentials_of_old_changes(planted: Api) -> None:
    forget_recent_commits(planted)
    for group in READERS:
        assert leaks(await responses(planted.base, await user(planted, "ann", group))) == {}
    shown = " ".join(leaks(await responses(planted.base, {})))
    for part in ("jsonl", "commits", "diff", "rollback"):
        assert part in shown


@pytest.mark.slow
async def test_no_route_shows_credentials_to_a_user_who_may_not_change_them(planted: Api) -> None:
    for group in READERS:
        assert leaks(await responses(planted.base, await user(planted, "ann", group))) == {}
    # The walk reaches the credentials.
    shown = " ".join(leaks(await responses(planted.base, {})))
    for part in (
        "_rules",
        "_policies",
        "_routes",
        "_values",
        "_config",
        "_explain",
        "_overview",
        "_kri",
        "watch",
        "jsonl",
        "commits",
        "diff",
        "rollback",
        "problems",
    ):
        assert part in shown


@pytest.mark.slow
@pytest.mark.envoy
@pytest.mark.process
async def test_no_route_shows_a_reader_the_credentials_that_envoy_has(planted_world: World) -> None:
    body = {"name": "ann", "groups": [READERS[0]], "validFor": "1h"}
    async with planted_world.session.post(f"{planted_world.api}/tokens/user", json=body) as response:
        headers = {"Authorization": f"Bearer {await response.text()}"}
    found = await responses(planted_world.api, headers)
    assert leaks(found) == {}
    assert "envoy.filters.http.lua" in found["GET /meshes/default/dataplanes/web/xds"]
    assert "server.live" in found["GET /meshes/default/dataplanes/web/stats"]


async def test_what_was_redacted_cannot_be_written_back(planted: Api) -> None:
    reader = await user(planted, "ann", READERS[0])
    for document in documents():
        kind = KINDS[document["type"]]
        path = (
            f"/meshes/default/{kind.path}/{document['name']}" if kind.scope == "mesh" else "/meshes/default"
        )
        if kind.admin_only or "planted" not in str(document):
            continue
        shown = (await planted.get(path, headers=reader)).json
        for answer in (await planted.put(path, shown), await apply(planted, shown)):
            assert answer.status == 400, path
            assert all(
                "(hidden)" in fault["reason"] and fault["field"]
                for fault in answer.json["invalid_parameters"]
            )
        assert "planted" in (await planted.get(path)).text


async def test_owners_read_their_own_policies_whole(planted: Api) -> None:
    path = "/meshes/default/meshhttproutes/matches"
    for group in (OWNER, PREFIX + "service-owner:default:web"):
        headers = await user(planted, "eve", group)
        for shown in (
            path,
            "/meshhttproutes",
            "/history",
            "/history/diff?from=1",
            "/meshes/default/dataplanes/web/_rules",
        ):
            assert "planted-one" in (await planted.get(shown, headers=headers)).text, (group, shown)
        stored = (await planted.get(path, headers=headers)).json
        assert (await planted.put(path, stored, headers=headers)).status == 200
        patch = await planted.get("/meshes/default/meshproxypatches/policy", headers=headers)
        assert ("planted" in patch.text) == (group == OWNER)


async def test_credentials_are_hidden_as_soon_as_a_role_is_taken_away(planted: Api) -> None:
    editor = role("editor", {"types": ["MeshHTTPRoute", "MeshProxyPatch"], "access": ["UPDATE"]})
    await apply(planted, editor, binding("eve", "eve", "editor"))
    eve = await user(planted, "eve")
    paths = ("/meshhttproutes", "/meshes/default/dataplanes/web/_rules")
    for path in paths:
        assert "planted-one" in (await planted.get(path, headers=eve)).text
    # Writing a patch also needs the right to read Secrets.
    assert "planted" not in (await planted.get("/meshproxypatches", headers=eve)).text
    await planted.delete("/access-role-bindings/eve")
    for path in paths:
        assert "planted" not in (await planted.get(path, headers=eve)).text


async def test_a_reader_sees_rules_with_different_hidden_matches_separately(planted: Api) -> None:
    path = f"/meshes/default/dataplanes/web/_outbounds/{WEB}/_routes"
    shown, whole = [
        (await planted.get(path, headers=headers)).text
        for headers in (await user(planted, "ann", READERS[0]), {})
    ]
    assert shown.count("x-key") == whole.count("x-key") > 2


async def test_the_owner_of_a_mesh_gets_no_key_that_signs(tenants: Api) -> None:
    provided, unused, own = (new_ca(name, time.time(), DAY_S, key_type="ecdsa") for name in ("a", "b", "c"))
    server = self_signed("shop", ["shop.example"], time.time())
    conf = {"cert": {"secret": "ca-cert"}, "key": {"secret": "ca-key"}}
    backends = [{"name": "ca", "type": "provided", "conf": conf}]
    pems = {"ca-cert": provided.certificate, "ca-key": provided.key, "old-cert": unused.certificate}
    pems |= {"old-key": unused.key, "gateway": server.certificate + server.key}
    await tenants.mesh()
    first = await apply(tenants, *(secret(name, pem) for name, pem in pems.items()))
    stored = mesh(mtls={"enabledBackend": "ca", "backends": backends})
    answer = await apply(tenants, stored, identity(bundled=inline(own)))
    assert answer.status == 200, answer.text
    await until_there(tenants, "Secret", "dataplane-token-signing-key-default-1", "default")
    owner = await user(tenants, "bob", OWNER)
    for query in ("", f"?at={first.index}"):
        items = (await tenants.get(f"/meshes/default/secrets{query}", headers=owner)).json["items"]
        assert {item["name"] for item in items if item["data"] != "(hidden)"} == {
            "ca-cert",
            "old-cert",
            "gateway",
        }
    assert "PRIVATE KEY" not in (await tenants.get("/meshidentities", headers=owner)).text
    assert "PRIVATE KEY" in (await tenants.get("/meshidentities")).text
    assert "(hidden)" not in (await tenants.get("/meshes/default/secrets")).text
    signing = secret("dataplane-token-signing-key-default-2", new_key())
    assert (await apply(tenants, signing, headers=owner)).status == 403
    stolen = POLICIES["meshexternalservices", "MeshExternalService"] | {
        "endpoints": [{"address": "10.0.0.1", "port": 9}]
    }
    stolen["tls"] = {"verification": {"clientCert": {"secret": "ca-cert"}, "clientKey": {"secret": "ca-key"}}}
    answer = await apply(tenants, policy("MeshExternalService", "e", **stolen), headers=owner)
    assert answer.status == 400 and "holds the key that signs" in answer.text
    # Nor does the key come back once it has been deleted.
    await apply(tenants, mesh())
    for name in ("ca-cert", "ca-key"):
        assert (await tenants.delete(f"/meshes/default/secrets/{name}")).status == 200
    for path in (
        f"/meshes/default/secrets/ca-key?at={first.index}",
        f"/history/rollback?to={first.index}&type=Secret",
    ):
        text = (await tenants.get(path, headers=owner)).text
        assert "(hidden)" in text and base64.b64encode(provided.key).decode() not in text


def test_proxies_do_not_get_a_key_that_is_in_one_file_with_the_certificate_of_their_ca() -> None:
    pair = new_ca("a", time.time(), DAY_S, key_type="ecdsa")
    both = pair.key + pair.certificate
    assert Ca(Pair(both, both)).roots == pair.certificate


async def test_get_prints_keys_only_by_name_or_on_request(api: Api, cli: Cli) -> None:
    await api.mesh()
    await apply(api, secret("s", b"planted"))
    for arguments, is_shown in (
        (("secrets",), False),
        (("secrets", "-A"), False),
        (("secrets,meshes",), False),
        (("secret", "s"), True),
        (("secrets", "--include-secrets"), True),
    ):
        for form in ("yaml", "json"):
            ran = await cli("get", *arguments, "-o", form, api=api)
            assert (ran.status, MARKERS[-1] in ran.out, "(hidden)" in ran.out) == (0, is_shown, not is_shown)
