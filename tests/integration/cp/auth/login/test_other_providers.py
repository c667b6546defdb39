"""`raftmesh login` at a real Dex (DEX, the program) and Keycloak (KEYCLOAK, its kc.sh), set up as the manual says."""

import asyncio
import contextlib
import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from html.parser import HTMLParser
from http.cookiejar import CookieJar, DefaultCookiePolicy
from pathlib import Path
from typing import Any
from urllib.parse import urlencode, urljoin
from urllib.request import HTTPCookieProcessor, build_opener

import pytest
import requests

from chaos.waiting import eventually_blocking
from dp.ports import free_ports
from tests.support.cp.worker import Api, ApiFactory

pytestmark = [pytest.mark.slow, pytest.mark.long, pytest.mark.process]

EMAIL, PASSWORD = "jane@example.com", "password-of-jane"
PASSWORD_HASH = "$2b$10$raftmeshraftmeshraftmej8Wox7PrgAPuU.85paDnFmPO3CkQNDu"
SECRET = "a secret+with/special:characters%41"
CLIENTS = {"confidential": SECRET, "public": ""}


def program(variable: str) -> str:
    return os.environ.get(variable) or pytest.skip(f"{variable}, the path of a real provider, is not set")


@contextlib.contextmanager
def running(command: list[str], log: Path, ready_url: str) -> Iterator[None]:
    def is_ready() -> bool:
        assert process.poll() is None, log.read_text()
        with contextlib.suppress(requests.ConnectionError):
            return requests.get(ready_url, timeout=60).ok
        return False

    with (
        log.open("wb") as output,
        subprocess.Popen(command, stdout=output, stderr=output, process_group=0) as process,
    ):
        try:
            eventually_blocking(is_ready, log.read_text, 300)
            yield
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)  # kc.sh runs Java as its child


@contextlib.contextmanager
def dex(directory: Path, address: str) -> Iterator[dict[str, Any]]:
    issuer = f"http://{address}/dex"
    client = {"name": "raftmesh", "redirectURIs": ["/dex/device/callback"]}
    config = {
        "issuer": issuer,
        "storage": {"type": "memory"},
        "web": {"http": address},
        "enablePasswordDB": True,
        "staticPasswords": [{"email": EMAIL, "hash": PASSWORD_HASH, "userID": "1", "groups": ["platform"]}],
        "staticClients": [
            client | {"id": name, "secret": secret, "public": not secret} for name, secret in CLIENTS.items()
        ],
    }
    (directory / "config").write_text(json.dumps(config))
    with running([program("DEX"), "serve", f"{directory}/config"], directory / "log", f"{issuer}/keys"):
        yield {
            "ISSUER": issuer,
            "SCOPES": "email,groups",
            "MAPPINGS": "[{group: platform, memberOf: [admins]}]",
        }


@contextlib.contextmanager
def keycloak(directory: Path, address: str) -> Iterator[dict[str, Any]]:
    host, port = address.split(":")
    base = f"http://{address}"
    command = [program("KEYCLOAK"), "start-dev", "--db=dev-mem", f"--http-host={host}", f"--http-port={port}"]
    command += ["--bootstrap-admin-username=admin", f"--bootstrap-admin-password={PASSWORD}"]
    mapper = {
        "name": "groups",
        "protocol": "openid-connect",
        "protocolMapper": "oidc-group-membership-mapper",
    }
    client = {
        "attributes": {"oauth2.device.authorization.grant.enabled": "true"},
        "protocolMappers": [
            mapper | {"config": {"claim.name": "groups", "full.path": "true", "id.token.claim": "true"}}
        ],
    }
    user = {"username": "jane", "firstName": "Jane", "lastName": "Doe", "email": EMAIL, "emailVerified": True}
    user |= {
        "enabled": True,
        "groups": ["platform"],
        "credentials": [{"type": "password", "value": PASSWORD}],
    }
    realm = {
        "realm": "company",
        "enabled": True,
        "groups": [{"name": "platform"}],
        "users": [user],
        "clients": [
            client | {"clientId": name, "secret": secret, "publicClient": not secret}
            for name, secret in CLIENTS.items()
        ],
    }
    with running(command, directory / "log", f"{base}/realms/master"):
        form = {"grant_type": "password", "client_id": "admin-cli", "username": "admin", "password": PASSWORD}
        granted = requests.post(f"{base}/realms/master/protocol/openid-connect/token", form, timeout=60)
        headers = {"Authorization": f"Bearer {granted.json()['access_token']}"}
        requests.post(f"{base}/admin/realms", json=realm, headers=headers, timeout=60).raise_for_status()
        yield {"ISSUER": f"{base}/realms/company", "MAPPINGS": "[{group: /platform, memberOf: [admins]}]"}


@pytest.fixture(scope="module", params=[dex, keycloak])
def provider(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[dict[str, str]]:
    """The provider's part of `apiServer.authn.oidc`."""
    with request.param(tmp_path_factory.mktemp("provider"), f"127.0.0.1:{free_ports(1)[0]}") as settings:
        yield settings


class Forms(HTMLParser):
    """The action and the fields of each form in a page."""

    def __init__(self, page: str) -> None:
        super().__init__()
        self.forms: list[tuple[str, dict[str, str]]] = []
        self.feed(page)

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        named = {name: value or "" for name, value in attrs}
        if tag == "form":
            self.forms.append((named.get("action", ""), {}))
        elif tag == "input" and "name" in named and named.get("type") != "submit":
            self.forms[-1][1][named["name"]] = named.get("value", "")


def confirm(url: str) -> None:
    """Open the URL, and submit each page's first form, as a person does who logs in and agrees."""
    typed = {"login": EMAIL, "username": EMAIL, "password": PASSWORD}
    # Browsers send secure cookies to loopback addresses.
    browser = build_opener(HTTPCookieProcessor(CookieJar(DefaultCookiePolicy(secure_protocols=("http",)))))
    body = None
    for _ in range(6):
        with browser.open(url, body) as response:
            page = response.read().decode()
        if not (forms := Forms(page).forms):
            return
        action, fields = forms[0]
        url = urljoin(response.url, action)
        body = urlencode({name: typed.get(name, value) for name, value in fields.items()}).encode()
    raise AssertionError(page)


async def control_plane(make_api: ApiFactory, provider: dict[str, str], client: str, secret: str) -> Api:
    oidc = provider | {"CLIENT_ID": client, "CLIENT_SECRET": secret}
    authn = {"TOKENS_ENABLE_ISSUER": "true"} | {f"OIDC_{name}": value for name, value in oidc.items()}
    return await make_api(**{f"RAFTMESH_API_SERVER_AUTHN_{name}": value for name, value in authn.items()})


@pytest.mark.parametrize("client", CLIENTS)
async def test_a_user_logs_in(make_api: ApiFactory, provider: dict[str, str], client: str) -> None:
    api = await control_plane(make_api, provider, client, CLIENTS[client])
    arguments = ["-m", "raftmesh.cli", "login", "--print-token", f"--cp-address={api.base}"]
    command = await asyncio.create_subprocess_exec(
        sys.executable, *arguments, stdout=subprocess.PIPE, stderr=subprocess.PIPE
    )
    assert command.stderr is not None
    try:
        async with asyncio.timeout(90):
            line = (await command.stderr.readline()).decode()
            assert line.startswith("Open "), line
            await asyncio.to_thread(confirm, line.split()[1])
            token, printed = map(bytes.decode, await command.communicate())
    finally:
        if command.returncode is None:
            command.kill()
    assert f"logged in as oidc:{EMAIL} (groups: admins)" in printed
    assert (await api.get("/meshes", headers={"Authorization": f"Bearer {token}"})).status == 200


# Dex 2.46 accepts a device code again until it expires.
@pytest.mark.parametrize("provider", [keycloak], indirect=True)
async def test_a_login_is_pending_until_it_is_confirmed_and_its_code_works_once(
    make_api: ApiFactory, provider: dict[str, str]
) -> None:
    api = await control_plane(make_api, provider, "confidential", SECRET)
    unconfirmed, begun = [(await api.call("POST", "/login/device")).json for _ in range(2)]
    await asyncio.to_thread(confirm, begun["verificationUri"])
    codes = (unconfirmed["deviceCode"], begun["deviceCode"], begun["deviceCode"], "unknown")
    answers = [await api.call("POST", "/login/token", {"deviceCode": code}) for code in codes]
    assert [answer.status for answer in answers] == [202, 200, 403, 403], [answer.text for answer in answers]


# Dex 2.46 checks the secret only in the browser, after the user has logged in.
@pytest.mark.parametrize("provider", [keycloak], indirect=True)
@pytest.mark.parametrize("secret", ["wrong", ""])
async def test_a_wrong_client_secret_is_named(
    make_api: ApiFactory, provider: dict[str, str], secret: str
) -> None:
    api = await control_plane(make_api, provider, "confidential", secret)
    answer = await api.call("POST", "/login/device")
    assert (answer.status, "check clientId, clientSecret" in answer.text) == (502, True), answer.text
