"""Commands refuse to combine a denial with a port at which its client needs no certificate."""

import json

from chaos.builders import dataplane, policy

JOBS = {"spiffeID": {"type": "Exact", "value": "spiffe://example.org/service/jobs"}}


async def test_a_denial_and_a_permissive_port_are_refused_in_either_order(make_api, cli, tmp_path):
    api = await make_api(RAFTMESH_DEFAULTS_SECURITY_PROFILE="strict")
    assert (await cli("mesh", "init", "--allow-all", api=api)).status == 0
    await api.put("/meshes/default/dataplanes/web-1", dataplane("web-1", 8080, service="web"))
    denial = policy("MeshTrafficPermission", "no-jobs", rules=[{"default": {"deny": [JOBS]}}])
    path = tmp_path / "denial.json"
    path.write_text(json.dumps(denial))

    assert (await cli("mesh", "tls", "permissive", "web", api=api)).status == 0
    refused = await cli("apply", "-f", str(path), "--yes", api=api)
    assert refused.status == 1 and "permissive mode accepts at web-1:8080" in refused.err
    assert "no-jobs" not in (await cli("get", "meshtrafficpermissions", api=api)).out

    assert (await cli("mesh", "tls", "strict", "web", "--yes", api=api)).status == 0
    assert (await cli("apply", "-f", str(path), "--yes", api=api)).status == 0
    refused = await cli("mesh", "tls", "permissive", "web", "--yes", api=api)
    assert refused.status == 1 and '"no-jobs" does not deny clients without TLS' in refused.err

    path.write_text(json.dumps(denial | {"labels": {"raftmesh.io/allow-unenforced": "true"}}))
    assert (await cli("apply", "-f", str(path), "--yes", api=api)).status == 0
    assert (await cli("mesh", "tls", "permissive", "web", api=api)).status == 0


async def test_a_denial_of_all_clients_is_refused_while_allow_all_overrules_it(make_api, cli, tmp_path):
    api = await make_api(RAFTMESH_DEFAULTS_SECURITY_PROFILE="strict")
    assert (await cli("mesh", "init", "--allow-all", api=api)).status == 0
    await api.put("/meshes/default/dataplanes/web-1", dataplane("web-1", 8080, service="web"))
    entries = [{"targetRef": {"kind": "Mesh"}, "default": {"action": "Deny"}}]
    path = tmp_path / "denial.json"
    path.write_text(json.dumps(policy("MeshTrafficPermission", "closed", from_=entries)))

    refused = await cli("apply", "-f", str(path), "--yes", api=api)
    assert refused.status == 1 and 'overruled by the MeshTrafficPermission "allow-all"' in refused.err
    await api.delete("/meshes/default/meshtrafficpermissions/allow-all")
    assert (await cli("mesh", "allow", "web", api=api)).status == 0
    assert (await cli("apply", "-f", str(path), "--yes", api=api)).status == 0
