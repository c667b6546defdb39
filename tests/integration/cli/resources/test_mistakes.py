"""A mistake in a document, a variable, a flag or the client's configuration fails, and writes nothing."""

import json

import msgspec
import pytest
import yaml

from chaos.stored_resources import value_of
from mesh.admission.mistakes import may_have_mistakes
from mesh.documents.codec import decode
from raftmesh import Error, connect
from raftmesh.cli.migration.selection import copy_operation
from raftstore.types import Key, Put, Txn
from tests.support.cli.resources.apply import timeout, write

PATH = "/meshes/default/meshtrafficpermissions/jobs"
PERMISSION = """type: MeshTrafficPermission
mesh: default
name: jobs
spec:
  targetRef:
    kind: Dataplane
    %s
  rules:
  - default:
      allow: [{spiffeID: {type: Exact, value: "spiffe://default/jobs"}}]
"""
CONFIG = """contexts: [{name: prod, controlPlane: prod}]
controlPlanes: [{name: prod, coordinates: {apiServer: {url: "%s"}}}]
currentContext: prod
"""


@pytest.mark.parametrize(
    ("selector", "said"),
    [
        ("lables: {app: reports}", "7: did you mean labels?"),
        ("labels: {app: }", 'spec.targetRef.labels["app"]: must not be empty'),
        ("labels:", "spec.targetRef.labels: must not be empty"),
        ('name: ""', "spec.targetRef.name: must not be empty"),
    ],
)
async def test_a_mistake_in_a_selector_is_rejected_with_its_line(api, cli, tmp_path, selector, said):
    await api.mesh()
    file = write(tmp_path / "jobs.yaml", PERMISSION % selector)
    for ran in (
        await cli("lint", "-f", file),
        await cli("plan", "-f", file, api=api),
        await cli("apply", "-f", file, api=api),
    ):
        assert ran.status == 1 and said in ran.err and f"at {file}:7" in ran.err
    assert (await cli("sync", "--name", "git", str(tmp_path), api=api)).status == 1
    assert (await api.put(PATH, yaml.safe_load(PERMISSION % selector))).status == 400
    assert (await api.get(PATH)).status == 404


async def test_a_stored_empty_selector_can_be_written_back_and_restored(api, cli, tmp_path):
    await api.mesh()
    stored = decode(yaml.safe_load(PERMISSION % 'name: ""'))
    outcome = await api.store.submit(Txn(writes=(Put(Key(*stored.key), value_of(stored)),)))
    await api.worker.live.wait_for(outcome.index, 30)
    printed = await cli("get", "meshtrafficpermission", "jobs", "-o", "yaml", api=api)
    assert (await cli("apply", "-f", write(tmp_path / "jobs.yaml", printed.out), api=api)).status == 0
    await api.put(PATH, yaml.safe_load(PERMISSION % "name: reports"))
    assert (await cli("apply", "-f", str(tmp_path / "jobs.yaml"), api=api)).status == 1
    ran = await cli("rollback", "--all", "--to", str(outcome.index), "--yes", api=api)
    assert ran.status == 0, ran.err
    assert (await api.get(PATH)).json["spec"]["targetRef"]["name"] == ""


async def test_delete_does_not_take_a_misspelt_mesh_for_the_default_one(api, cli, tmp_path):
    await api.mesh()
    await cli("apply", "-f", write(tmp_path / "t.yaml", timeout("t")), api=api)
    file = write(tmp_path / "t.yaml", timeout("t").replace("mesh: default", "mseh: other"))
    ran = await cli("delete", "-f", file, api=api)
    assert ran.status == 1 and "did you mean mesh?" in ran.err
    assert (await api.get("/meshes/default/meshtimeouts/t")).status == 200


@pytest.mark.parametrize("flags", [(), ("-v", "app="), ("-v", "ap=reports")])
async def test_a_variable_without_a_value_is_an_error(api, cli, tmp_path, flags):
    await api.mesh()
    file = write(tmp_path / "jobs.yaml", "# {{ unused }}\n" + PERMISSION % 'labels: {app: "a{{ app }}"}')
    for ran in (await cli("lint", "-f", file, *flags), await cli("apply", "-f", file, *flags, api=api)):
        assert ran.status == 1 and "no value for {{ app }}; set -v app=VALUE" in ran.err
    assert (await cli("apply", "-f", file, "-v", "app=1", api=api)).status == 0


@pytest.mark.parametrize("output", ["yaml", "json"])
async def test_printed_text_that_looks_like_a_variable_is_applied_back(api, cli, tmp_path, output):
    await api.mesh()
    header = {"name": "x-template", "value": "Hello, {{ name }}{{end}}"}
    default = {"http": {"requestHeadersToAdd": {"set": [header]}}}
    spec = {"to": [{"targetRef": {"kind": "Mesh"}, "default": default}]}
    path = "/meshes/default/meshhealthchecks/h"
    assert (await api.put(path, {"type": "MeshHealthCheck", "name": "h", "spec": spec})).status == 201
    printed = await cli("get", "meshhealthcheck", "h", "-o", output, api=api)
    await api.delete(path)
    assert (await cli("apply", "-f", write(tmp_path / "h.yaml", printed.out), api=api)).status == 0
    assert (await api.get(path)).json["spec"] == spec


async def test_a_copy_is_accepted_with_a_warning(api):
    await api.mesh()
    operation = msgspec.to_builtins(copy_operation(yaml.safe_load(PERMISSION % "newInKuma: true")))
    (result,) = (await api.call("POST", "/transactions", {"operations": [operation]})).json["results"]
    assert result["warnings"][0].startswith("spec.targetRef.newInKuma: unknown field")


async def test_an_unknown_field_in_an_envoy_resource_is_rejected_unless_it_is_a_copy(api):
    await api.mesh()
    change = {"cluster": {"operation": "Patch", "value": "connectTimeuot: 5s"}}
    patch = {"type": "MeshProxyPatch", "name": "p", "spec": {"default": {"appendModifications": [change]}}}
    answer = await api.call("POST", "/transactions", [patch])
    assert (
        answer.status == 400 and "unknown field connectTimeuot; did you mean connectTimeout?" in answer.text
    )
    operation = msgspec.to_builtins(copy_operation(patch))
    assert (await api.call("POST", "/transactions", {"operations": [operation]})).status == 200


@pytest.mark.parametrize(
    ("path", "body", "said"),
    [
        ("/tokens/dataplane", {"mesh": "default", "name": "a", "tag": {"v": ["1"]}}, "did you mean tags?"),
        ("/tokens/zone", {"zone": "east", "scopes": ["egress"]}, "did you mean scope?"),
        ("/transactions", {"operations": [{"op": "delete"}], "dryRun": True}, "unknown field"),
    ],
)
async def test_an_unknown_field_of_a_request_is_rejected(make_api, path, body, said):
    api = await make_api(RAFTMESH_DP_SERVER_AUTHN_DP_PROXY_DP_TOKEN_ENABLE_ISSUER="true")
    await api.mesh()
    answer = await api.call("POST", path, body)
    assert answer.status == 400 and said in answer.text


async def test_only_terraform_may_send_null_for_the_lists_of_a_role(api):
    role = {"type": "AccessRole", "name": "r", "rules": [{"access": ["CREATE"], "types": None, "when": None}]}
    assert (await api.put("/access-roles/r", role)).status == 400
    headers = {"User-Agent": "speakeasy-sdk/terraform 0.8.1"}
    assert (await api.put("/access-roles/r", role, headers=headers)).status == 201


async def test_a_duplicate_key_in_json_is_rejected(api):
    await api.mesh()
    text = json.dumps(yaml.safe_load(PERMISSION % "labels: {app: reports}"))
    answer = await api.call("PUT", PATH, data=text.replace('"reports"}', '"reports"}, "labels": {}'))
    assert answer.status == 400 and "duplicate key 'labels'" in answer.text


async def test_aliases_count_towards_the_size_before_they_are_expanded(api, cli, tmp_path):
    def document(aliases):
        return f"type: Mesh\nname: m\nskipCreatingInitialPolicies: [&a {'x' * 50_000}{', *a' * aliases}]\n"

    answer = await api.call("PUT", "/meshes/m", data=document(21), headers={"Content-Type": "text/yaml"})
    assert answer.status == 400 and "with its aliases expanded" in answer.text
    file = write(tmp_path / "m.yaml", document(84))
    ran = await cli("lint", "-f", file)
    assert ran.status == 1 and "with its aliases expanded" in ran.err


@pytest.mark.parametrize(
    "command",
    [
        "mesh tls permissive ''",
        "mesh allow web --mesh=",
        "inspect dataplanes --mesh ''",
        "generate dataplane-token --name '' --valid-for 1h",
        "generate user-token --name ada --mesh '' --valid-for 1h",
        "get meshes --context ''",
        "get meshes --config-file ''",
    ],
)
async def test_an_empty_flag_or_argument_is_rejected(api, cli, command):
    ran = await cli(*(word.strip("'") for word in command.split()), api=api)
    assert ran.status == 2 and "must not be empty" in ran.err


@pytest.mark.parametrize(
    ("right", "wrong", "said"),
    [
        ("currentContext: prod", "currentContext: prd", "there is no context 'prd'.*did you mean prod"),
        ("currentContext: prod", "currentContext:", "currentContext is not set"),
        ("currentContext", "current-context", "did you mean currentContext"),
        ("controlPlane: prod", "controlPlane: prd", "there is no control plane 'prd'"),
        ("url:", "ulr:", "unknown field `ulr`"),
        ('"%s"', "", "`url` must be an address"),
        ("currentContext: prod", "currentContext: prod\ncontexts: []", "duplicate key 'contexts'"),
        ("currentContext: prod", f"a: [&a {'x' * 50_000}{', *a' * 21}]", "with its aliases expanded"),
    ],
    ids=lambda text: text[:30],
)
async def test_a_wrong_configuration_selects_no_control_plane(api, cli, tmp_path, right, wrong, said):
    file = write(tmp_path / "config", CONFIG.replace(right, wrong).replace("%s", api.base))
    with pytest.raises(Error, match=said) as raised:
        connect(config_file=file)
    ran = await cli("get", "meshes", "--config-file", file)
    assert ran.status == 1 and str(raised.value) in ran.err


async def test_switch_repairs_the_current_context(api, cli, tmp_path):
    text = (CONFIG % api.base).replace("{name: prod, controlPlane", "{name: c, controlPlane")
    flag = ("--config-file", write(tmp_path / "config", text))
    assert "prod" in (await cli("config", "control-planes", "list", *flag)).out
    assert (await cli("config", "control-planes", "switch", "--name", "prod", *flag)).status == 0
    assert (await cli("get", "meshes", *flag)).status == 0


def test_a_missing_file_or_an_empty_value_selects_no_control_plane(tmp_path, monkeypatch):
    with pytest.raises(Error, match="does not exist"):
        connect(config_file=tmp_path / "confg")
    with pytest.raises(Error, match="context: must not be empty"):
        connect(context="")
    with pytest.raises(Error, match="--context: cannot be combined"):
        connect("http://127.0.0.1:5681", context="prod")
    for variable in ("RAFTMESH_CP_ADDRESS", "RAFTMESH_CP_TOKEN"):
        monkeypatch.setenv(variable, "")
        with pytest.raises(Error, match=f"{variable}: must not be empty"):
            connect()
        monkeypatch.delenv(variable)


def test_a_misspelt_address_variable_selects_no_control_plane(monkeypatch):
    monkeypatch.setenv("RAFTMESH_CP_PORT", "tcp://10.0.0.1:5681")
    connect()
    monkeypatch.setenv("RAFTMESH_CP_ADRESS", "https://10.0.0.1:5682")
    with pytest.raises(Error, match="did you mean RAFTMESH_CP_ADDRESS"):
        connect()


async def test_a_pattern_that_envoy_cannot_use_is_rejected_but_copied(api, cli, tmp_path):
    await api.mesh()
    rule = {"matches": [{"path": {"type": "RegularExpression", "value": "/a(?!b)"}}], "default": {}}
    to = {"targetRef": {"kind": "MeshService", "name": "web"}, "rules": [rule]}
    route = {"type": "MeshHTTPRoute", "mesh": "default", "name": "r", "spec": {"to": [to]}}
    file = write(tmp_path / "route.yaml", yaml.safe_dump(route))
    for ran in (await cli("lint", "-f", file), await cli("apply", "-f", file, api=api)):
        assert ran.status == 1 and "matches[0].path.value: invalid regular expression" in ran.err
    assert may_have_mistakes(route)
    copy = {"op": "put", "resource": route, "lenient": True}
    assert (await api.call("POST", "/transactions", {"operations": [copy]})).status == 200
    assert (await cli("apply", "-f", file, api=api)).status == 0


@pytest.mark.parametrize(
    "words",
    [
        ("run", "--join-token="),
        ("run", "--join-token-file="),
        ("run", "--dataplane-token-file="),
        ("install", "--join-token="),
        ("install", "--token-file="),
    ],
)
async def test_a_proxy_rejects_an_empty_token(cli, words):
    ran = await cli("dp", *words)
    assert ran.status == 2 and f"{words[1][:-1]}: must not be empty" in ran.err, ran.err
