"""Where the admin interface of a proxy is, and how the API answers when it is not there."""

from __future__ import annotations

import asyncio
import base64
from typing import Any

import aiohttp
import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer

from chaos.stored_resources import transaction_of, view_of
from cp.http_errors import Problem
from cp.proxies.server import envoy_admin
from cp.proxies.server.envoy_admin import CREDENTIAL_BYTES_MAX, AdminTarget, CredentialFilter, target_of
from mesh.documents.codec import decode
from mesh.resource import ResourceKey
from tests.support.cp.worker import Api, ApiFactory

DATAPLANE = {"type": "Dataplane", "mesh": "default", "name": "web"}
WEB = ResourceKey("Dataplane", "default", "web")
PATH = "/meshes/default/dataplanes/web"


def target(metadata: dict[str, Any] | None = None, **networking: Any) -> AdminTarget:
    """networking: of the stored Dataplane; by default it has the address that the proxy reported."""
    networking.setdefault("address", (metadata or {}).get("dataplane.address", "10.0.0.1"))
    proxy = decode(DATAPLANE | {"networking": networking})
    insights = [decode(DATAPLANE | {"type": "DataplaneInsight", "metadata": metadata})] if metadata else []
    return target_of(view_of(insights), proxy)


def reported(at: str = "10.0.0.1", **more: str) -> dict[str, Any]:
    return {"dataplane.address": at, "dataplane.admin.port": "9902"} | {
        f"dataplane.admin.{name}": value for name, value in more.items()
    }


def test_the_address_is_the_one_that_the_proxy_reported() -> None:
    assert target(reported()) == AdminTarget("10.0.0.1", 9902, tls=True, proxy=WEB)
    assert target(reported("::1")) == AdminTarget("::1", 9902, tls=True, proxy=WEB)


@pytest.mark.parametrize("source", ["10.8.0.50", "127.0.0.1"])
def test_the_address_of_the_listener_is_tried_before_the_source_of_the_stream(source: str) -> None:
    found = target(reported(source), address="10.8.0.1", advertisedAddress="192.0.2.1")
    assert found == AdminTarget("10.8.0.1", 9902, tls=True, proxy=WEB, others=("192.0.2.1", source))


@pytest.mark.parametrize("address", ["169.254.169.254", "127.0.0.2", "0.0.0.0", "::ffff:127.0.0.1"])
def test_a_stored_dataplane_does_not_lead_to_the_machine_of_the_replica(address: str) -> None:
    found = target(reported(), address=address, advertisedAddress=address, admin={"port": 80})
    assert (found.host, found.others, found.tls) == ("10.0.0.1", (), True)
    with pytest.raises(Problem, match="to which replicas do not connect"):
        target(reported("127.0.0.1"), address=address, admin={"port": 80})


def test_a_loopback_address_of_another_machine_is_named_as_the_cause() -> None:
    with pytest.raises(
        Problem, match=r"networking.address is 127.0.0.1, but the proxy is connected from 10.0.0.1"
    ):
        target(reported(), address="127.0.0.1")


def test_an_interface_on_the_address_of_the_proxy_is_asked_itself() -> None:
    assert target(reported("127.0.0.1")) == AdminTarget("127.0.0.1", 9902, tls=False, proxy=WEB)
    assert target(reported("127.0.0.1", socket="/run/admin.sock")) == AdminTarget(
        "127.0.0.1", 9902, tls=True, proxy=WEB
    )


@pytest.mark.parametrize(
    ("metadata", "reason"),
    [
        (None, "no admin address"),
        ({"dataplane.admin.port": "9902"}, "no admin address"),
        ({"dataplane.address": "10.0.0.1", "dataplane.admin.socket": "/run/admin.sock"}, "no admin port"),
        (reported("10.0.0.5", address="10.0.0.5"), "without mutual TLS"),
        (reported("localhost", address="localhost"), "to which replicas do not connect"),
    ],
)
def test_nothing_else_is_asked(metadata: dict[str, Any] | None, reason: str) -> None:
    with pytest.raises(Problem, match=reason) as raised:
        target(metadata)
    assert raised.value.status == 404


def test_urls() -> None:
    assert AdminTarget("10.0.0.1", 1, tls=True, proxy=WEB).url == "https://10.0.0.1:1"
    assert AdminTarget("::1", 1, tls=False, proxy=WEB).url == "http://[::1]:1"


class Envoy:
    """An admin interface that tells what it was asked."""

    def __init__(self, answer: web.Response | None = None, node: str = "default.web") -> None:
        self.node = node
        self.port = 0
        self.answer = answer
        self._runner = web.AppRunner(self._app())

    def _app(self) -> web.Application:
        app = web.Application()
        app.router.add_get("/{path}", self._answer)
        return app

    async def _answer(self, request: web.Request) -> web.Response:
        if request.path == "/server_info":
            return web.json_response({"node": {"id": self.node}}, headers={"Server": "envoy"})
        answer = self.answer if self.answer is not None else web.Response(text=request.path_qs)
        answer.headers.setdefault("Server", "envoy")
        return answer

    async def __aenter__(self) -> Envoy:
        await self._runner.setup()
        await web.TCPSite(self._runner, "127.0.0.1", 0).start()
        self.port = self._runner.addresses[0][1]
        return self

    async def __aexit__(self, *exc: object) -> None:
        await self._runner.cleanup()


async def with_proxy(api: Api, port: int) -> None:
    await api.mesh()
    inbound = {"port": 8080, "tags": {"kuma.io/service": "web"}}
    body = DATAPLANE | {"networking": {"address": "127.0.0.1", "inbound": [inbound]}}
    assert (await api.put(PATH, body)).status == 201
    told = {"dataplane.address": "127.0.0.1", "dataplane.admin.port": str(port)}
    insight = DATAPLANE | {"type": "DataplaneInsight", "metadata": told}
    outcome = await api.store.submit(transaction_of(insight))
    assert await api.worker.live.wait_for(outcome.index, 60.0)


@pytest.mark.parametrize(
    ("path", "asked"),
    [
        ("xds", "/config_dump"),
        ("xds?include_eds=true", "/config_dump?include_eds="),
        ("xds?include_eds=false", "/config_dump"),
        ("stats", "/stats?usedonly="),
        ("stats?format=json&usedonly", "/stats?format=json&usedonly="),
        ("clusters?format=json", "/clusters?format=json"),
        ("clusters?format=text", "/clusters"),
    ],
)
async def test_what_envoy_is_asked(api: Api, path: str, asked: str) -> None:
    async with Envoy() as envoy:
        await with_proxy(api, envoy.port)
        answer = await api.get(f"{PATH}/{path}")
        assert (answer.status, answer.text) == (200, asked)
        assert answer.headers["Content-Type"].startswith("text/plain")


@pytest.mark.parametrize(
    ("path", "status"),
    [
        (f"{PATH}/stats?format=xml", 400),
        (f"{PATH}/xds?include_eds=perhaps", 400),
        (f"{PATH}/xds", 502),
        ("/meshes/default/dataplanes/nope/xds", 404),
        ("/meshes/nope/dataplanes/web/xds", 404),
        ("/zoneingresses/nope/stats", 404),
        ("/zoneegresses/nope/clusters", 404),
    ],
)
async def test_what_cannot_be_answered(api: Api, path: str, status: int) -> None:
    async with Envoy() as envoy:
        port = envoy.port
    await with_proxy(api, port)  # nobody listens there any more
    answer = await api.get(path)
    assert answer.status == status, answer.text


async def test_who_may_not_look_is_told_so(make_api: ApiFactory) -> None:
    api = await make_api(
        RAFTMESH_ACCESS_STATIC_VIEW_STATS_USERS="nobody", RAFTMESH_ACCESS_STATIC_VIEW_STATS_GROUPS="none"
    )
    await with_proxy(api, 1)
    assert (await api.get(f"{PATH}/stats")).status == 403
    assert (await api.get(f"{PATH}/clusters")).status == 502


DUMP = b"""{"configs": [{"bootstrap": {"initial_metadata": [
  {
   "key": "Authorization",
   "value": "top.\\"secret"
  }
 ]}}, {"headers": [{"key": "x", "value": "plain"}]},
 {"initial_metadata": [{"key":"authorization","value":"second"}]}]}"""


@pytest.mark.parametrize("size", [40, 1000, 70_000])
def test_a_dump_tells_no_credentials(size: int) -> None:
    """However it is cut into pieces, and whatever lies around it."""
    around = b'"x": 1, ' * CREDENTIAL_BYTES_MAX
    for dump in (DUMP, around[: 30 * size] + DUMP + around[: CREDENTIAL_BYTES_MAX + 30 * size]):
        hiding = CredentialFilter()
        told = b"".join(hiding.feed(dump[at : at + size]) for at in range(0, len(dump), size)) + hiding.end()
        assert told == dump.replace(b'top.\\"secret', b"[redacted]").replace(b"second", b"[redacted]")


def test_what_a_secret_holds_is_hidden_and_certificates_are_not() -> None:
    certificate, password = (
        base64.b64encode(text) for text in (b"-----BEGIN CERTIFICATE-----\n", b"password")
    )
    hiding = CredentialFilter()
    told = (
        hiding.feed(b'[{"inline_bytes": "%b"}, {"inline_bytes": "%b"}]' % (certificate, password))
        + hiding.end()
    )
    assert told == b'[{"inline_bytes": "%b"}, {"inline_bytes": "[redacted]"}]' % certificate


def test_a_value_that_is_longer_than_what_is_held_back_is_hidden() -> None:
    dump, hiding = b'{"inline_bytes": "%b"}' % (b"QUJD" * CREDENTIAL_BYTES_MAX), CredentialFilter()
    told = b"".join(hiding.feed(dump[at : at + 9000]) for at in range(0, len(dump), 9000)) + hiding.end()
    assert told == b'{"inline_bytes": "[redacted]"}'


async def test_who_may_look_at_a_proxy_does_not_get_its_token(api: Api) -> None:
    async with Envoy(web.Response(body=DUMP, content_type="application/json")) as envoy:
        await with_proxy(api, envoy.port)
        answer = await api.get(f"{PATH}/xds")
    assert answer.json["configs"][1:] == [
        {"headers": [{"key": "x", "value": "plain"}]},
        {"initial_metadata": [{"key": "authorization", "value": "[redacted]"}]},
    ]
    assert "secret" not in answer.text


async def test_a_proxy_is_not_trusted_with_pages_and_other_ways(api: Api) -> None:
    """Or whoever runs one had a script of his on the administrator's screen, and the control plane's eyes."""
    async with Envoy(web.Response(text="<script>", content_type="text/html")) as envoy:
        await with_proxy(api, envoy.port)
        answer = await api.get(f"{PATH}/stats")
        assert answer.headers["Content-Type"] == "text/plain; charset=utf-8"
        assert answer.headers["X-Content-Type-Options"] == "nosniff"


ELSEWHERE = {"Location": "http://127.0.0.1:1/"}


@pytest.mark.parametrize(
    "answer",
    [
        web.Response(text="secrets of another service", headers={"Server": "nginx"}),
        web.Response(status=302, headers=ELSEWHERE, text="secrets of another service"),
    ],
)
async def test_what_is_no_envoy_is_not_shown(api: Api, answer: web.Response) -> None:
    """A proxy may have reported the port of another service on the machine of the replica."""
    async with Envoy(answer) as other:
        await with_proxy(api, other.port)
        shown = await api.get(f"{PATH}/stats", allow_redirects=False)
    assert shown.status == 502
    assert "secrets" not in shown.text


async def test_an_endless_answer_ends(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    """Whoever runs a proxy keeps no connection of a replica for ever, by a byte now and then."""
    monkeypatch.setattr(envoy_admin, "RESPONSE_TIMEOUT_S", 0.3)

    async def drip(request: web.Request) -> web.StreamResponse:
        response = web.StreamResponse(headers={"Server": "envoy"})
        await response.prepare(request)
        while True:
            await response.write(b".")
            await asyncio.sleep(0.01)

    app = web.Application()
    app.router.add_get("/server_info", Envoy()._answer)
    app.router.add_get("/stats", drip)
    async with TestServer(app) as server:
        assert server.port is not None
        await with_proxy(api, server.port)
        async with asyncio.timeout(30):
            with pytest.raises(aiohttp.ClientPayloadError):
                await api.get(f"{PATH}/stats")


async def test_the_envoy_of_another_proxy_is_not_asked_without_tls_either(api: Api) -> None:
    async with Envoy(node="other.web") as envoy:
        await with_proxy(api, envoy.port)
        answer = await api.get(f"{PATH}/xds")
        assert (answer.status, answer.json["title"]) == (502, "Not the admin interface of this proxy")
