"""The built-in roles over real HTTP, under both types of access, and the writes that need the right to secrets."""

from typing import Any

import pytest

from chaos import builders
from cp.auth.builtin_roles import PREFIX
from raftmesh_base.json_types import Json
from tests.support.cli.running import Cli, cli
from tests.support.cp.auth.access import SETTINGS, apply, until_there, user
from tests.support.cp.worker import Api, ApiFactory

__all__ = ["cli"]

READER, OWNER = f"{PREFIX}read-only", f"{PREFIX}mesh-owner:default"
OF_BACKEND = f"{PREFIX}service-owner:default:backend"
MESH, TIMEOUT = {"kind": "Mesh"}, {"default": {"connectionTimeout": "1s"}}


def service(name: str, kind: str = "MeshService", **more: Any) -> Json:
    return {"kind": kind, "name": name, **more}


def policy(kind: str, target: Json, mesh: str = "default", **spec: Any) -> Json:
    return {"type": kind, "mesh": mesh, "name": "p", "spec": {"targetRef": target, **spec}}


def route(destination: str, **default: Any) -> Json:
    rules = [{"matches": [{"path": {"type": "PathPrefix", "value": "/"}}], "default": default}]
    return policy("MeshHTTPRoute", MESH, to=[{"targetRef": service(destination), "rules": rules}])


def secret(mesh: str) -> Json:
    return builders.secret("s", b"marker", mesh=mesh)


def patch(mesh: str = "default") -> Json:
    change = {"cluster": {"operation": "Remove", "match": {"name": "absent"}}}
    return policy("MeshProxyPatch", service("backend"), mesh, default={"appendModifications": [change]})


def access_log(text: str) -> Json:
    tcp = {"address": "127.0.0.1:9", "format": {"type": "Plain", "plain": text}}
    return policy(
        "MeshAccessLog", service("backend"), rules=[{"default": {"backends": [{"type": "Tcp", "tcp": tcp}]}}]
    )


def collector(**spec: Any) -> Json:
    endpoint = {"address": "collector.test", "port": 4317}
    return {
        "type": "MeshOpenTelemetryBackend",
        "mesh": "default",
        "name": "c",
        "spec": {"endpoint": endpoint, **spec},
    }


def gateway(**listener: Any) -> Json:
    selectors = [{"match": {"kuma.io/service": "edge"}}]
    conf = {"listeners": [{"port": 8080, "protocol": "HTTP", **listener}]}
    return {"type": "MeshGateway", "mesh": "default", "name": "g", "selectors": selectors, "conf": conf}


def external(port: int) -> Json:
    match = {"type": "HostnameGenerator", "port": 80, "protocol": "http"}
    spec = {"match": match, "endpoints": [{"address": "service.test", "port": port}]}
    return {"type": "MeshExternalService", "mesh": "default", "name": "e", "spec": spec}


V2 = service("backend", "MeshServiceSubset", tags={"version": "v2"})
MIRROR = {"type": "RequestMirror", "requestMirror": {"backendRef": service("payments")}}
HEADER = {
    "type": "ResponseHeaderModifier",
    "responseHeaderModifier": {"set": [{"name": "a", "value": "%ENVIRONMENT(A)%"}]},
}
CHECK = {"targetRef": MESH, "default": {"http": {"requestHeadersToAdd": HEADER["responseHeaderModifier"]}}}
FILES = {"cert": {"file": "other.pem"}, "key": {"file": "other.key"}}
DATAPLANE = {"address": "192.0.2.1", "inbound": [{"port": 80, "tags": {"kuma.io/service": "backend"}}]}
ALL, MESH_WIDE, WITH_SECRETS, NO_ROLE = (OF_BACKEND, OWNER, ""), (OWNER, ""), (OWNER,), ("",)
# Who may write each; "" is a user without a role under static access. The read-only user may write nothing.
WRITES: dict[str, tuple[Json, tuple[str, ...]]] = {
    "own inbound": (policy("MeshTimeout", service("backend"), rules=[TIMEOUT]), ALL),
    "own workload": (
        policy(
            "MeshTimeout", {"kind": "Dataplane", "labels": {"kuma.io/workload": "backend"}}, rules=[TIMEOUT]
        ),
        ALL,
    ),
    "calls to it": (policy("MeshTimeout", MESH, to=[{"targetRef": service("backend")} | TIMEOUT]), ALL),
    "canary": (route("backend", backendRefs=[V2]), ALL),
    "own log": (access_log("%START_TIME%"), ALL),
    "every inbound": (policy("MeshTimeout", MESH, rules=[TIMEOUT]), MESH_WIDE),
    "every source": (policy("MeshTimeout", MESH, **{"from": [{"targetRef": MESH} | TIMEOUT]}), MESH_WIDE),
    "other inbound": (policy("MeshTimeout", service("payments"), rules=[TIMEOUT]), MESH_WIDE),
    "other service by a tag": (
        policy("MeshTimeout", V2 | {"tags": {"kuma.io/service": "payments"}}, rules=[TIMEOUT]),
        MESH_WIDE,
    ),
    "calls to another": (route("payments", backendRefs=[V2]), MESH_WIDE),
    "callers sent elsewhere": (route("backend", backendRefs=[service("payments")]), MESH_WIDE),
    "callers mirrored": (route("backend", filters=[MIRROR]), MESH_WIDE),
    "dataplane": ({"type": "Dataplane", "mesh": "default", "name": "d", "networking": DATAPLANE}, MESH_WIDE),
    "mesh": ({"type": "Mesh", "name": "default"}, MESH_WIDE),
    "external service": (external(8080), MESH_WIDE),
    "admin port of an egress": (external(9901), ()),
    "variable of an egress": (policy("MeshHealthCheck", MESH, to=[CHECK]), ()),
    "gateway": (gateway(), MESH_WIDE),
    "collector": (collector(env={"mode": "Disabled"}), MESH_WIDE),
    "secret": (secret("default"), WITH_SECRETS),
    "patch": (patch(), WITH_SECRETS),
    "variable in a log": (access_log("%ENVIRONMENT(A)%"), WITH_SECRETS),
    "variable in a header": (route("backend", filters=[HEADER]), WITH_SECRETS),
    "collector with the host's credentials": (collector(), WITH_SECRETS),
    "other mesh": ({"type": "Mesh", "name": "other"}, NO_ROLE),
    "policy of another mesh": (policy("MeshTimeout", service("backend"), "other", rules=[TIMEOUT]), NO_ROLE),
    "gateway for other meshes": (gateway(crossMesh=True), NO_ROLE),
    "secret of another mesh": (secret("other"), ()),
    "patch of another mesh": (patch("other"), ()),
    "key in a file of the replicas": (
        {
            "type": "Mesh",
            "name": "default",
            "mtls": {"backends": [{"name": "a", "type": "provided", "conf": FILES}]},
        },
        (),
    ),
    "role": ({"type": "AccessRole", "name": "mine", "rules": [{"access": ["CREATE"]}]}, ()),
}


async def started(make_api: ApiFactory, access: str = "static") -> Api:
    api = await make_api(**SETTINGS | {"KUMA_ACCESS_TYPE": access})
    await until_there(api, "GlobalSecret", "admin-user-token")
    if access == "rbac":
        await until_there(api, "AccessRoleBinding", "default")
        everybody = [{"type": "Group", "name": "mesh-system:authenticated"}]
        await apply(
            api, {"type": "AccessRoleBinding", "name": "all", "subjects": everybody, "roles": ["admin"]}
        )
    for name in ("default", "other"):
        await api.mesh(name)
    return api


@pytest.mark.slow
@pytest.mark.parametrize("access", ["static", "rbac"])
async def test_each_builtin_role_may_write_only_its_allowed_resources(
    make_api: ApiFactory, access: str
) -> None:
    api = await started(make_api, access)
    wrong = []
    for group in (READER, OWNER, OF_BACKEND, *([""] if access == "static" else [])):
        headers = await user(api, "jane", *filter(None, [group]))
        for name, (document, allowed) in WRITES.items():
            response = await api.call("POST", "/transactions?dryRun=true", [document], headers=headers)
            if response.status != (200 if group in allowed else 403):
                wrong.append((group, name, response.text[:300]))
    assert wrong == []


async def test_writing_deleting_or_restoring_a_meshproxypatch_requires_secret_access(
    make_api: ApiFactory,
) -> None:
    api = await started(make_api)
    jane, path = await user(api, "jane"), "/meshes/default/meshproxypatches/p"
    assert (await api.put(path, patch(), headers=jane)).status == 403
    assert (await api.put(path, patch(), headers=await user(api, "joe", OWNER))).status == 201
    refused = await api.delete(path, headers=jane)
    assert refused.status == 403 and "a MeshProxyPatch can read the keys" in refused.text
    deleted = await api.delete(path)
    undo = await api.get(f"/history/rollback?undo={deleted.index}", headers=jane)
    assert (
        await api.call("POST", "/transactions", {"operations": undo.json["operations"]}, headers=jane)
    ).status == 403
    assert (await api.call("POST", "/transactions", {"operations": undo.json["operations"]})).status == 200


async def test_a_service_owner_cannot_overwrite_or_delete_a_policy_that_targets_other_services(
    make_api: ApiFactory,
) -> None:
    api = await started(make_api)
    owner, path = await user(api, "jane", OF_BACKEND), "/meshes/default/meshtimeouts/p"
    assert (await api.put(path, WRITES["every inbound"][0])).status == 201
    assert (await api.put(path, WRITES["own inbound"][0], headers=owner)).status == 403
    assert (await api.delete(path, headers=owner)).status == 403
    assert (await api.put(path, WRITES["own inbound"][0])).status == 200
    assert (await api.delete(path, headers=owner)).status == 200


async def test_builtin_roles_limit_access_to_token_secret_and_cluster_endpoints(make_api: ApiFactory) -> None:
    api = await started(make_api)
    audit = {
        "type": "MeshService",
        "mesh": "default",
        "name": "backend-audit",
        "spec": {"ports": [{"port": 80}]},
    }
    await apply(api, secret("default"), secret("other"), audit)

    def token(*services: str, mesh: str = "default", **more: Any) -> tuple[str, str, Json]:
        tags = {"kuma.io/service": list(services)} if services else {}
        return "POST", "/tokens/dataplane", {"mesh": mesh, "tags": tags, "validFor": "1h", **more}

    requests: list[tuple[tuple[str, str, Any], tuple[str, ...]]] = [
        (("GET", "/meshes/default/dataplanes", None), (READER, OWNER, OF_BACKEND)),
        (("GET", "/cluster/checks", None), (READER,)),
        (token("backend"), (OWNER, OF_BACKEND)),
        (token("backend", name="backend-1"), (OWNER, OF_BACKEND)),
        (
            ("POST", "/tokens/dataplane", {"dataplane": WRITES["dataplane"][0] | {"name": "backend-1"}}),
            (OWNER, OF_BACKEND),
        ),
        (token("backend", name="payments-1"), (OWNER,)),
        (token("backend", name="backend-audit-1"), (OWNER,)),
        (("POST", "/tokens/join", token("backend")[2]), (OWNER, OF_BACKEND)),
        (("POST", "/tokens/join", token("backend", namePrefix="backend")[2]), (OWNER,)),
        (("POST", "/tokens/join", token("payments")[2]), (OWNER,)),
        (token("backend", unbound=True), (OWNER,)),
        (token("backend", "payments"), (OWNER,)),
        (token("backend", workload="payments"), (OWNER,)),
        (token(name="payments-1"), (OWNER,)),
        (token("backend", mesh="other"), ()),
        (("GET", "/meshes/default/secrets/s", None), (OWNER,)),
        (("GET", "/meshes/other/secrets/s", None), ()),
        (("GET", "/secrets", None), ()),
        (("GET", "/global-secrets/admin-user-token", None), ()),
        (("GET", "/cluster/backup", None), ()),
        (("POST", "/tokens/zone", {"zone": "z", "scope": ["egress"], "validFor": "1h"}), ()),
        (("POST", "/tokens/user", {"name": "jane", "validFor": "1h"}), ()),
        (("POST", "/tokens/revocations", {"type": "user", "name": "joe"}), ()),
    ]
    for group in (READER, OWNER, OF_BACKEND):
        headers = await user(api, "mesh-system:admin", group)  # not even this name lifts the limit
        for request, allowed in requests:
            response = await api.call(*request, headers=headers)
            assert response.status == (200 if group in allowed else 403), (group, request, response.text)


async def test_generate_user_token_maps_the_role_flag_to_a_group_and_rejects_invalid_scopes(
    make_api: ApiFactory, cli: Cli
) -> None:
    api = await started(make_api)
    command = ("generate", "user-token", "--name", "jane", "--valid-for", "30d")
    ran = await cli(*command, "--role", "service-owner", "--service", "backend", api=api)
    me = await api.get("/who-am-i", headers={"Authorization": f"Bearer {ran.out}"})
    assert (me.json["groups"][0], ran.err) == (OF_BACKEND, "")
    ran = await cli(*command, "--role", "read-only", "--mesh", "other", api=api)
    meshes = await api.get("/meshes", headers={"Authorization": f"Bearer {ran.out}"})
    assert [mesh["name"] for mesh in meshes.json["items"]] == ["other"]
    assert "choose its rights with --role" in (await cli(*command, api=api)).err
    for flags in (
        ("--role", "service-owner"),
        ("--role", "service-owner", "--service", "*"),
        ("--mesh", "default"),
        ("--role", "read-only", "--group", "mesh-system:admin"),
    ):
        assert (await cli(*command, *flags, api=api)).status == 1
    body = {"name": "jane", "groups": [f"{PREFIX}owner"], "validFor": "1h"}
    assert "is not a role" in (await api.call("POST", "/tokens/user", body)).text


async def test_a_refused_dry_run_names_the_roles_that_it_needs(make_api: ApiFactory) -> None:
    api = await started(make_api)
    headers = await user(api, "ann", READER)
    refused = await api.call("POST", "/transactions?dryRun=true", [secret("default")], headers=headers)
    assert (refused.status, refused.json["title"]) == (403, "Access Denied")
    assert "dry run" in refused.json["detail"] and "mesh-owner" in refused.json["detail"]
