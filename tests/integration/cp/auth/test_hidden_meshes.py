"""OwnMeshOnly: a user who is limited to the mesh `default` learns nothing of another, from any route."""

from collections.abc import Iterator
from itertools import product
from typing import Any

import aiohttp
import pytest

from chaos.builders import MTLS, TRANSPARENT, dataplane, mesh, mesh_service, policy
from cp.api.routing import PARAMETER, Route
from cp.auth.builtin_roles import MESH_OWNER, READ_ONLY, SERVICE_OWNER, group_of
from cp.auth.rights import Right, Scope
from cp.auth.users import ONLY_MESH
from mesh.registry import KINDS
from observe.traffic.service import Traffic
from scripts.reference.routes import all_routes
from tests.support.cp.api.resources.history import forget_recent_commits
from tests.support.cp.auth.access import SETTINGS, apply, binding, role, until_there, user
from tests.support.cp.worker import Api, ApiFactory
from tests.support.observe.traffic.zone import load

OTHER = "othermesh"
MARKER = "classified"  # in the other mesh's resources, and in no request
PUBLIC = (Right.NOTHING, Right.JOIN_TOKEN, Right.SIGN_IN_CODE, Right.LOGIN)
OWNER = (group_of(MESH_OWNER, "default", ""),)


def timeout(name: str, in_mesh: str) -> dict[str, Any]:
    target = {"kind": "MeshSubset", "tags": {"kuma.io/service": "web"}}
    return policy(
        "MeshTimeout", name, mesh=in_mesh, targetRef=target, rules=[{"default": {"idleTimeout": "9s"}}]
    )


@pytest.fixture
async def shared(make_api: ApiFactory) -> Api:
    """Two meshes that one transaction has created, each with a proxy `web`, traffic, problems and a guard."""
    api = await make_api(**SETTINGS)
    await until_there(api, "GlobalSecret", "user-token-signing-key-1")
    services = {"default": "web", OTHER: MARKER}
    ingress = {"type": "ZoneIngress", "name": "web", "networking": {"address": "10.0.0.9", "port": 10001}}
    documents = [ingress | {"labels": {"team": MARKER}}]
    for name, service in services.items():
        labels = {"labels": {"team": service}}
        contents = (
            dataplane("web", service=service, networking=TRANSPARENT),
            mesh_service(service),
            timeout("web", name),
        )
        documents += [mesh(name, mtls=MTLS) | labels, *(item | labels | {"mesh": name} for item in contents)]
    assert (await apply(api, *documents)).status == 200
    for name, service in services.items():
        reporter = api.worker.services.get(Traffic).collector.connect(f"{name}.web")
        reporter.report(30, iter([load(f"{name}_{service}__default_msvc_80", 10, 10), load(service, 10, 10)]))
        assert (await api.call("POST", "/guards", [timeout(f"{service}-guarded", name)])).status == 200
    return api


def paths_of(route: Route, guard: dict[str, Any]) -> Iterator[str]:
    """Yield a route's path with each combination of its variable parts, and with each query that it understands."""
    plurals = ["meshes", "dataplanes", "meshservices", "meshtimeouts", "secrets", "zoneingresses"]
    values = {
        "mesh": ["default", OTHER],
        "name": ["web"] if "{mesh}" in route.path else ["web", OTHER],
        "plural": [kind.path for kind in KINDS.values() if kind.path]
        if route.path == "/{plural}"
        else plurals,
        "id": [guard["id"]],
        "kri": [f"kri_dp_{OTHER}_default__web_"],
    }
    queries = {
        "mesh": OTHER, "at": guard["index"], "undo": guard["index"], "to": 1, "from": 1, "since": 1,
        "format": "jsonl", "include": "changes", "series": "true", "type": "permissions", "instance": "web",
    }  # fmt: skip
    understood = {parameter["name"] for parameter in route.operation.parameters}
    parts = {
        name: pattern.split("|")[:3] if pattern else values.get(name, ["web"])
        for name, pattern in PARAMETER.findall(route.path)
    }
    for chosen in product(*parts.values()):
        path = route.template.format(**dict(zip(parts, chosen, strict=True)))
        yield path
        yield from (f"{path}?{name}={value}" for name, value in queries.items() if name in understood)


@pytest.mark.slow
@pytest.mark.parametrize("is_old", [False, True])
async def test_no_api_route_leaks_a_mesh_that_the_user_may_not_read(shared: Api, is_old: bool) -> None:
    # Even a role that allows everything is limited.
    await apply(shared, binding("ann", "ann", "admin"), role(MARKER))
    headers = await user(shared, "ann", ONLY_MESH + "default")
    guard = (await shared.get(f"/guards?mesh={OTHER}")).json["items"][0]
    if is_old:
        forget_recent_commits(shared)
        assert MARKER in (await shared.get("/history")).text
    leaks = []
    # A route that declares its scope is in the test from then on. Writes come last, and the logout ends the token.
    for route in sorted(all_routes(), key=lambda route: (route.method != "GET", route.path == "/logout")):
        for path in () if route.right in PUBLIC else paths_of(route, guard):
            answer = await shared.call(route.method, path, headers=headers)
            is_closed = route.scope is Scope.CLUSTER or f"/meshes/{OTHER}/" in path
            is_named = OTHER in answer.text and (answer.status < 400 or OTHER not in path)
            if MARKER in answer.text or is_named or (is_closed and answer.status != 403):
                leaks.append(f"{route.method} {path}: {answer.status} {answer.text[:200]}")
    assert leaks == []
    assert (await shared.get(f"/meshes/{OTHER}/dataplanes/web")).status == 200


async def test_a_mesh_owner_can_read_and_write_only_its_own_mesh(shared: Api) -> None:
    headers = await user(shared, "ann", *OWNER)
    for path in (
        "/dataplanes",
        "/history",
        "/history/commits",
        "/traffic",
        "/problems",
        "/topology",
        "/guards",
    ):
        own = await shared.get(path, headers=headers)
        assert own.status == 200 and "web" in own.text, path
        assert MARKER in (await shared.get(path)).text, path
    assert (await apply(shared, timeout("new", "default"), headers=headers)).status == 200
    for path, body in (
        ("/transactions?dryRun=true", [timeout("web", OTHER)]),
        ("/canaries", {"mesh": OTHER, "service": "web", "to": "version=v2"}),
        ("/tokens/dataplane", {"mesh": OTHER, "name": "web", "validFor": "1h"}),
        ("/tokens/revocations", {"type": "dataplane", "mesh": OTHER, "name": "web"}),
    ):
        assert (await shared.call("POST", path, body, headers=headers)).status == 403, path


async def test_roles_for_one_mesh_see_only_that_mesh(shared: Api) -> None:
    writes = ["CREATE", "UPDATE", "DELETE"]
    await apply(
        shared,
        role(
            "one",
            {"mesh": "default", "access": writes},
            {"types": ["Mesh"], "names": ["default"], "access": writes},
        ),
        role("all", {"mesh": "*", "access": ["VIEW_STATS"]}),
        binding("bob", "bob", "one"),
        binding("cat", "cat", "one", "all"),
    )
    for name, groups, meshes in (
        ("ann", [group_of(SERVICE_OWNER, "default", "web")], ["default"]),
        ("ann", [group_of(SERVICE_OWNER, OTHER, "web"), *OWNER], ["default", OTHER]),
        ("ann", [*OWNER, group_of(READ_ONLY, "", "")], ["default", OTHER]),
        ("bob", [], ["default"]),
        ("cat", [], ["default", OTHER]),
    ):
        headers = await user(shared, name, *groups)
        assert [
            item["name"] for item in (await shared.get("/meshes", headers=headers)).json["items"]
        ] == meshes
        other = await shared.get(f"/meshes/{OTHER}/meshtimeouts", headers=headers)
        assert other.status == (200 if OTHER in meshes else 403)


async def test_watch_omits_events_of_meshes_that_the_user_may_not_read(shared: Api) -> None:
    async with aiohttp.ClientSession(headers=await user(shared, "ann", *OWNER)) as session:
        for number, path in enumerate(("/meshtimeouts?watch=true", "/history?watch=true&since=1")):
            async with session.get(shared.base + path) as stream:
                name = f"watched-{number}"
                await apply(shared, timeout(name, OTHER), timeout(name, "default"))
                text = ""
                while name not in text or not text.endswith("\n\n"):
                    text += (await stream.content.readuntil(b"\n\n")).decode()
                    assert not stream.content.at_eof()
            assert OTHER not in text and MARKER not in text
