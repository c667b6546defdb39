"""`raftmesh revoke`, and its path of the API."""

from __future__ import annotations

import asyncio
from pathlib import Path

from cp.auth.tokens import USER, read_revocations, unverified_claims
from tests.support.cli.running import Cli
from tests.support.cp.auth.endpoints import store
from tests.support.cp.auth.token_life import ISSUER, admits, issued
from tests.support.cp.proxies.server.stream_authorization import admission, token
from tests.support.cp.worker import ApiFactory
from xds.config_source import NodeInfo

PATH = "/tokens/revocations"


async def test_tokens_can_be_revoked_by_file_and_by_name(
    cli: Cli, make_api: ApiFactory, tmp_path: Path
) -> None:
    api = await make_api(**ISSUER)
    await api.mesh()
    for kind, name in (("user", "jane"), ("dataplane", "dp-1"), ("zone", "default")):
        first, second = await issued(api, kind), await issued(api, kind)
        (tmp_path / "token").write_text(first + "\n")
        assert (await cli("revoke", "token", "-f", str(tmp_path / "token"), api=api)).status == 0
        assert "revoked" in await admits(api, kind, first)
        assert await admits(api, kind, second) == ""
        assert (await cli("revoke", f"{kind}-token", "--name", name, api=api)).status == 0
        assert "revoked" in await admits(api, kind, second)
        assert await admits(api, kind, await issued(api, kind)) == ""
    assert "not found" in (await cli("revoke", "dataplane-token", "--id", "a", "-m", "absent", api=api)).err
    assert "jti" in (await cli("revoke", "user-token", "--id", "a,b", api=api)).err
    jane = {"Authorization": f"Bearer {await issued(api, 'user')}"}
    assert (await api.call("POST", PATH, {"type": "user", "name": "joe"}, headers=jane)).status == 403
    assert (await api.call("POST", "/logout", headers=jane)).status == 400


async def test_concurrent_revocations_at_two_replicas_are_all_stored(make_api: ApiFactory) -> None:
    first = await make_api()
    apis = (first, await make_api(first.store))
    answers = await asyncio.gather(
        *(apis[n % 2].call("POST", PATH, {"type": "user", "id": str(n)}) for n in range(8))
    )
    assert await first.worker.live.wait_for(max(each.index for each in answers), 30)
    assert read_revocations(first.worker.live.view, USER).ids == set("01234567")


async def test_a_federated_zone_revokes_user_tokens_but_refers_dataplane_tokens_to_global(
    cli: Cli, make_api: ApiFactory
) -> None:
    api = await make_api(RAFTMESH_MULTIZONE_ZONE_GLOBAL_ADDRESS="grpc://127.0.0.1:1")
    assert "revoke it there" in (await cli("revoke", "dataplane-token", "--id", "a", api=api)).err
    for each in "ab":
        assert (await cli("revoke", "user-token", "--id", each, api=api)).err == ""
    assert read_revocations(api.worker.live.view, USER).ids == {"a", "b"}


async def test_a_revoked_dataplane_is_rejected_even_with_a_new_token_until_it_is_readmitted(
    cli: Cli, make_api: ApiFactory
) -> None:
    api = await make_api(**ISSUER)
    await api.mesh()
    assert "has no Dataplane" in (await cli("revoke", "dataplane", "dp-1", api=api)).err
    own = await issued(api, "dataplane")
    names = {"mesh": "default", "name": "dp-1"}
    networking = {"address": "10.0.0.1", "inbound": [{"port": 80, "tags": {"kuma.io/service": "dp"}}]}
    credential = {"id": unverified_claims(own)["jti"], "name": "dp-1"}
    await store(api, {"type": "Dataplane", **names, "networking": networking})
    await store(api, {"type": "DataplaneInsight", **names, "metadata": {"credential": credential}})
    jane = {"Authorization": f"Bearer {await issued(api, 'user')}"}
    path = "/meshes/default/revoked-instances"
    assert (await api.call("POST", path, {"name": "dp-1"}, headers=jane)).status == 403
    assert "switch mTLS on" in (await cli("revoke", "dataplane", "dp-1", api=api)).err
    later = await issued(api, "dataplane")
    assert "this instance is revoked" in await admits(api, "dataplane", later)
    assert (await cli("readmit", "dataplane", "dp-1", api=api)).status == 0
    assert await admits(api, "dataplane", later) == ""
    assert "the token is revoked" in await admits(api, "dataplane", own)


async def test_global_revokes_the_real_name_of_an_instance_with_another_display_name(
    make_api: ApiFactory,
) -> None:
    api = await make_api(RAFTMESH_MODE="global")
    await api.mesh()
    nameless_token = token()
    metadata = admission().identify(NodeInfo("default.web-1"), nameless_token).recorded
    labels = {"kuma.io/display-name": "alias", "kuma.io/origin": "zone", "kuma.io/zone": "east"}
    copy = {"mesh": "default", "name": "alias-hash", "labels": labels}
    networking = {"address": "10.0.0.1", "inbound": [{"port": 80, "tags": {"kuma.io/service": "web"}}]}
    await store(api, {"type": "Dataplane", **copy, "networking": networking})
    await store(api, {"type": "DataplaneInsight", **copy, "metadata": metadata})
    for name in ("alias", "alias-hash", "web-1"):
        response = await api.call("POST", "/meshes/default/revoked-instances", {"name": name})
        assert response.json["instance"]["name"] == "web-1"
