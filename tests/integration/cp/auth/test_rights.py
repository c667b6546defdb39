"""Who may use which path: every route is asked with no token, with one that grants nothing, and with a right one."""

import re
import time

import pytest

from chaos.stored_resources import transaction_of
from cp.auth import tokens
from cp.auth.rights import Right
from cp.auth.token_claims import user_claims
from cp.auth.users import ADMIN, ADMIN_GROUP
from mesh.admission.defaults import default_access
from scripts.reference.routes import all_routes
from tests.support.cp.worker import Api, ApiFactory

OPEN = (Right.NOTHING, Right.JOIN_TOKEN, Right.SIGN_IN_CODE, Right.LOGIN)
READS = (Right.READ, Right.READ_RESOURCES)
ROWS = list(dict.fromkeys((each.method, each.template, each.right) for each in all_routes()))
PEM = tokens.new_key()


def token(name: str, *groups: str) -> dict[str, str]:
    claims = user_claims(name, groups)
    return {"Authorization": f"Bearer {tokens.sign(PEM, '1', claims, int(time.time()), 600)}"}


async def with_key(api: Api) -> Api:
    """A key that signs tokens of users, and the roles that a new store has."""
    outcome = await api.store.submit(transaction_of(tokens.key_document(tokens.USER, PEM), *default_access()))
    assert await api.worker.live.wait_for(outcome.index, 60.0)
    return api


def concrete(path: str) -> str:
    """A path that the row answers: for resources of any kind, of one that there is."""
    for part, one in {"/{plural}/{name}/dataplanes": "/meshtimeouts/x/dataplanes"}.items():
        path = path.replace(part, one)
    scoped = path.startswith("/meshes/")
    kind = "dataplanes" if "+insights" in path or "_overview" in path else "meshtimeouts"
    path = path.replace("{plural}", kind if scoped else "zones")
    return re.sub(r"{\w+}", "x", path)


async def status(api: Api, method: str, path: str, headers: dict[str, str]) -> int:
    """The body is none: whoever is told so got in."""
    async with api.session.request(method, api.base + concrete(path), headers=headers) as response:
        return response.status


def test_unauthenticated_routes_match_an_explicit_allowlist() -> None:
    """A route that is declared as open by mistake would pass the test below."""
    assert {f"{method} {path}" for method, path, right in ROWS if right in OPEN} == {
        *(f"GET {path}" for path in ("/", "/healthy", "/ready", "/login/local")),
        *(f"GET {path}" for path in ("/gui", "/gui/{path}", "/docs")),  # files without data
        "POST /cluster/join/challenge",
        *(f"POST {path}" for path in ("/cluster/join", "/login/session", "/login/device", "/login/token")),
    }


@pytest.mark.slow
@pytest.mark.parametrize("access", ["static", "rbac"])
async def test_each_route_enforces_its_required_permission(make_api: ApiFactory, access: str) -> None:
    """rbac: whoever has no role may read, and nothing else. static: the settings allow looks to every user."""
    api = await with_key(
        await make_api(
            RAFTMESH_ACCESS_TYPE=access,
            RAFTMESH_API_SERVER_AUTHN_LOCALHOST_IS_ADMIN="false",
            RAFTMESH_API_SERVER_AUTHN_TOKENS_ENABLE_ISSUER="true",
        )
    )
    await api.worker.live.wait_for(api.worker.live.index, 1.0)
    weak, right = token("weak"), token(ADMIN.name, ADMIN_GROUP)
    for_all = (*READS, *((Right.WRITE, Right.METADATA) if access == "static" else ()))
    for_all += tuple(each for each in Right if access == "static" and each.name.startswith("VIEW_"))
    for method, path, needed in ROWS:
        asked = f"{method} {path} ({needed.name})"
        stranger = await status(api, method, path, {})
        assert (stranger == 401) == (needed not in OPEN), f"{asked} without a token: {stranger}"
        if needed in OPEN:
            continue
        assert await status(api, method, path, {"Authorization": "Basic YTpi"}) == 401, asked
        found = await status(api, method, path, weak)
        assert (found == 403) == (needed not in for_all), f"{asked} with a weak token: {found}"
        found = await status(api, method, path, right)
        assert found not in (401, 403), f"{asked} with the right token: {found}"


async def test_anonymous_remote_access_requires_the_open_to_network_setting_and_excludes_secrets(
    make_api: ApiFactory,
) -> None:
    far = {"X-Forwarded-For": "10.0.0.1"}
    closed = await make_api()
    open_ = await make_api(RAFTMESH_API_SERVER_AUTHN_OPEN_TO_NETWORK="true")
    mesh = {"type": "Mesh", "name": "m"}
    refused = await closed.put("/meshes/m", mesh, headers=far)
    assert refused.status == 401
    assert "X-Forwarded-For" in refused.json["detail"]
    assert (await open_.put("/meshes/m", mesh, headers=far)).status == 201
    assert (await open_.get("/meshes/m", headers=far)).status == 200
    assert (await open_.get("/global-secrets", headers=far)).status == 403


PAGES = [
    ({"Origin": "http://evil.example.com", "Authorization": "Basic YTpi"}, "evil.example.com"),
    ({"Origin": "http://evil.example.com"}, "evil.example.com"),
    ({"Origin": "null"}, "null"),
    ({"Sec-Fetch-Site": "cross-site"}, "another site"),
    ({"Sec-Fetch-Site": "same-site"}, "another site"),
    ({"Host": "evil.example.com"}, "hostNames"),
    ({"Host": "evil.example.com", "Origin": "http://evil.example.com"}, "hostNames"),
    ({"User-Agent": "Mozilla/5.0", "Content-Type": "text/plain"}, "application/json"),
]


@pytest.mark.parametrize(("headers", "reason"), PAGES)
async def test_cross_site_browser_writes_return_403_even_on_an_open_api(
    make_api: ApiFactory, headers: dict[str, str], reason: str
) -> None:
    """Also where everybody may write: a browser is on the network, its page need not be."""
    api = await make_api(
        RAFTMESH_API_SERVER_AUTHN_OPEN_TO_NETWORK="true",
        RAFTMESH_API_SERVER_AUTHN_HOST_NAMES="cp.example.com",
    )
    await with_key(api)
    document = {"operations": [{"op": "put", "resource": {"type": "Mesh", "name": "m"}}]}
    answer = await api.call("POST", "/transactions", document, headers=headers)
    assert answer.status == 403, answer.text
    assert reason in answer.json["detail"]
    assert (await api.get("/meshes/m")).status == 404
    with_token = await api.call("POST", "/transactions", document, headers=headers | token("jane"))
    assert with_token.status == 200  # a page has to be given a token: then it is meant
    known = await api.get("/meshes/m", headers={"Host": "cp.example.com"})
    assert known.status == 200


async def test_cross_site_requests_are_not_localhost_admin(make_api: ApiFactory) -> None:
    api = await make_api()
    for headers, _ in PAGES:
        answer = await api.call("DELETE", "/meshes/m", headers=headers)
        assert answer.status in (401, 403), headers
