"""`raftmesh sync`: a folder writes and prunes only what it owns, reports drift, and writes all or nothing."""

import shutil
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import orjson
import pytest
import yaml

import raftmesh
from chaos.stored_resources import resource, value_of
from cp.auth import tokens
from cp.auth.token_claims import user_claims
from mesh.resource import SYNC_DIGEST
from raftmesh.cli.resources.plan import CHANGES
from raftmesh.cli.sync import command, comparison
from raftmesh.cli.sync.ownership import OWNER
from raftmesh.client.client import Client
from raftmesh_api.transport.limits import TRANSACTION_DOCUMENTS_MAX
from raftstore.types import Key, Put, Txn
from tests.support.cli.resources.apply import timeout, write
from tests.support.cli.running import Cli, Ran
from tests.support.cp.worker import Api, ApiFactory

type Sync = Callable[..., Awaitable[Ran]]
SECRET = "type: Secret\nname: key\ndata: {}\n"


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    (tmp_path / "a/mesh/sub").mkdir(parents=True)
    write(tmp_path / "a/mesh/one.yaml", timeout("one"))
    write(tmp_path / "a/mesh/sub/more.yaml", timeout("two"), timeout("three"))
    return tmp_path / "a/mesh"


@pytest.fixture
async def sync(api: Api, cli: Cli, folder: Path) -> Sync:
    await api.mesh()
    return lambda *flags, of=folder: cli("sync", str(of), *flags, api=api)


async def stored(api: Api) -> dict[str, str]:
    items = (await api.get("/meshes/default/meshtimeouts")).json["items"]
    return {each["name"]: each["spec"]["to"][0]["default"]["connectionTimeout"] for each in items}


async def put(api: Api, text: str) -> None:
    document = yaml.safe_load(text)
    assert (await api.put(f"/meshes/default/meshtimeouts/{document['name']}", document)).status < 300


async def test_only_differences_are_written_and_only_owned_resources_are_pruned(
    api: Api, sync: Sync, folder: Path
) -> None:
    await put(api, timeout("theirs"))
    dry = await sync("--dry-run")
    assert (dry.status, (folder / command.NAME_FILE).exists(), list(await stored(api))) == (
        0,
        False,
        ["theirs"],
    )
    assert (await sync()).out.endswith(": 3 created, 0 updated, 0 deleted, 0 unchanged\n")
    index = api.worker.live.index
    (folder / "one.yaml").rename(folder / "sub/renamed.yml")
    moved = shutil.move(folder, folder.parent / "another-checkout")
    assert (
        (await sync("--check", of=moved)).status,
        (await sync(of=moved)).status,
        api.worker.live.index,
    ) == (0, 0, index)
    write(moved / "sub/more.yaml", timeout("two", 9))
    assert (await sync("--check", of=moved)).status == CHANGES
    ran = await sync(of=moved)
    assert ran.out.endswith(": 0 created, 1 updated, 1 deleted, 1 unchanged\n") and "drift" not in ran.out
    assert await stored(api) == {"one": "7s", "theirs": "7s", "two": "9s"}
    assert api.worker.live.index == index + 1


async def test_one_invalid_document_changes_nothing(api: Api, sync: Sync, folder: Path) -> None:
    await sync()
    before = await stored(api)
    write(folder / "sub/more.yaml", timeout("two", 9), timeout("four", -1))
    ran = await sync()
    assert (ran.status, await stored(api)) == (1, before)
    assert f"at {folder}/sub/more.yaml:20" in ran.err
    write(folder / "sub/more.yaml", timeout("one"))
    assert f"declared twice: at {folder}/one.yaml:1 and {folder}/sub/more.yaml:1" in (await sync()).err


async def test_existing_resources_are_taken_over_only_with_adopt(api: Api, sync: Sync) -> None:
    await put(api, timeout("one", 1))
    ran = await sync()
    assert (ran.status, await stored(api)) == (1, {"one": "1s"})
    assert '"one" in mesh "default" belongs to no folder; to take it over, use --adopt' in ran.err
    assert ((await sync("--adopt")).status, (await stored(api))["one"]) == (0, "7s")


async def test_two_folders_with_the_same_basename_do_not_prune_or_overwrite_each_others_resources(
    api: Api, sync: Sync, tmp_path: Path
) -> None:
    (other := tmp_path / "b/mesh").mkdir(parents=True)
    write(other / "x.yaml", timeout("other"))
    name = orjson.loads((await sync("-o", "json")).out)["name"]
    assert (await sync(of=other)).status == 0
    write(other / "y.yaml", timeout("one", 1))
    ran = await sync("--adopt", of=other)
    assert ran.status == 1 and f"belongs to the folder {name}" in ran.err
    assert (await sync("--adopt-from", name, of=other)).status == 0
    assert (await sync()).status == 1
    assert await stored(api) == {"one": "1s", "other": "7s", "three": "7s", "two": "7s"}


async def test_an_empty_wrong_or_partly_read_folder_deletes_nothing(
    api: Api, sync: Sync, folder: Path, tmp_path: Path
) -> None:
    await sync("--name", "shop")
    before = await stored(api)
    (wrong := tmp_path / "wrong").mkdir()
    assert "no *.yaml" in (await sync("--name", "shop", of=wrong)).err
    write(wrong / "x.yaml", timeout("other"))
    assert "refusing to delete 3 of the 3 resources" in (await sync("--name", "shop", of=wrong)).err
    (folder / "sub").rename(folder / ".sub")
    assert "refusing to prune" in (await sync("--name", "shop")).err
    assert await stored(api) == before
    (wrong / "x.yaml").unlink()
    assert ((await sync("--name", "shop", "--allow-mass-deletion", of=wrong)).status, await stored(api)) == (
        0,
        {},
    )


async def test_drift_is_reported_with_its_author_and_reverted(api: Api, sync: Sync) -> None:
    await sync()
    await put(api, timeout("one", 1))  # drops the labels
    await api.delete("/meshes/default/meshtimeouts/two")
    checked = await sync("--check", "-o", "json")
    drift = {each["name"]: each["detail"].partition(" at ")[0] for each in orjson.loads(checked.out)["drift"]}
    assert (checked.status, drift) == (
        CHANGES,
        {"one": "changed by mesh-system:admin", "two": "deleted by mesh-system:admin"},
    )
    assert (await sync()).out.count("drift: ") == 2
    assert await stored(api) == {"one": "7s", "three": "7s", "two": "7s"}
    await api.delete("/meshes/default/meshtimeouts/two")
    await put(api, timeout("two", 1))
    assert "belongs to no folder" in (await sync()).err


async def test_drift_is_recognised_without_the_history(
    api: Api, sync: Sync, monkeypatch: pytest.MonkeyPatch
) -> None:
    await sync()
    await put(
        api, yaml.safe_dump((await api.get("/meshes/default/meshtimeouts/one")).json).replace(": 7s", ": 1s")
    )
    monkeypatch.setattr(comparison, "_events", lambda client, keys, index: {key: [] for key in keys})
    assert (await sync("--check")).out.startswith(
        'drift: MeshTimeout "one" in mesh "default" was changed outside'
    )


async def test_a_concurrent_write_is_not_overwritten(
    api: Api, sync: Sync, folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    await sync()
    write(folder / "sub/more.yaml", timeout("two", 9), timeout("three", 9))
    transact = Client.transact

    def after_another_write(client: Client, *arguments: Any, **options: Any) -> Any:
        transact(client, [raftmesh.Put(yaml.safe_load(timeout("two", 1)))])
        return transact(client, *arguments, **options)

    monkeypatch.setattr(Client, "transact", after_another_write)
    ran = await sync()
    assert ran.status == 1 and "was changed during the sync" in ran.err
    assert await stored(api) == {"one": "7s", "three": "7s", "two": "1s"}


async def test_sync_updates_secrets_without_printing_their_data_or_storing_a_digest_label(
    api: Api, sync: Sync, folder: Path
) -> None:
    write(folder / "secret.yaml", SECRET.format("'{{ key }}'"))
    runs = [await sync("-v", f"key={key}") for key in ("Zmlyc3Q=", "c2Vjb25k", "c2Vjb25k")]
    assert [" 1 updated" in ran.out for ran in runs] == [False, True, False]
    assert not any(word in ran.out + ran.err for ran in runs for word in ("Zmlyc3Q", "c2Vjb25k", "drift"))
    assert "Error: " in (await sync("-v", "other=1")).err  # and the key is not replaced by nothing
    secret = (await api.get("/meshes/default/secrets/key")).json
    assert secret["data"] == "c2Vjb25k" and OWNER in secret["labels"] and SYNC_DIGEST not in secret["labels"]


async def test_a_mesh_is_not_pruned_because_it_contains_resources_of_others(
    api: Api, sync: Sync, folder: Path
) -> None:
    write(
        folder / "mesh.yaml",
        timeout("inside").replace("mesh: default", "mesh: shop"),
        "type: Mesh\nname: shop\n",
    )
    assert (await sync()).status == 0
    (folder / "mesh.yaml").unlink()
    ran = await sync()
    assert ran.status == 0 and "run `raftmesh delete mesh shop`" in ran.err
    assert (await api.get("/meshes/shop")).status == 200
    assert (await api.get("/meshes/shop/meshtimeouts/inside")).status == 404
    assert (await sync("--check")).status == CHANGES


async def test_copies_from_other_clusters_are_not_pruned(api: Api, sync: Sync) -> None:
    labels = {OWNER: "shop", "kuma.io/display-name": "copy", "kuma.io/origin": "global"}
    copy = resource(yaml.safe_load(timeout("copy-4x7w", **labels)))
    await api.worker.live.wait_for(
        (await api.store.submit(Txn((Put(Key(*copy.key), value_of(copy)),)))).index, 60
    )
    assert (await sync("--name", "shop")).status == 0
    assert "copy-4x7w" in await stored(api)


async def test_sync_does_not_own_or_prune_a_manual_copy_that_carries_its_owner_label(
    api: Api, sync: Sync, folder: Path
) -> None:
    await sync()
    one = (await api.get("/meshes/default/meshtimeouts/one")).json
    labels = {name: value for name, value in one["labels"].items() if name.startswith(OWNER)}
    await put(api, yaml.safe_dump(one | {"name": "by-hand", "labels": labels}))
    assert ((await sync()).status, "by-hand" in await stored(api)) == (0, True)
    write(folder / "new.yaml", timeout("by-hand", 1))
    assert "belongs to no folder" in (await sync()).err


async def test_sync_rejects_a_template_variable_without_a_value(sync: Sync, folder: Path) -> None:
    write(folder / "secret.yaml", SECRET.format("'{{ key }}'"))
    for flags in ((), ("-v", "key=")):
        assert "no value for {{ key }}; set -v key=VALUE" in (await sync(*flags)).err


async def test_syncing_a_subfolder_of_a_synced_folder_is_rejected(api: Api, sync: Sync, folder: Path) -> None:
    name = orjson.loads((await sync("-o", "json")).out)["name"]
    ran = await sync("--name", name, of=folder / "sub")
    assert (f"sync {folder} instead" in ran.err, len(await stored(api))) == (True, 3)


async def test_apply_warns_when_it_removes_the_sync_owner_label_from_a_resource(
    api: Api, cli: Cli, sync: Sync, tmp_path: Path
) -> None:
    await sync("--name", "shop")
    ran = await cli("apply", "-f", write(tmp_path / "one.yaml", timeout("one", 1)), api=api)
    assert '"one" in mesh "default" belongs to the folder shop, and loses that label' in ran.err
    assert "belongs to" not in (await cli("delete", "meshtimeout/two", api=api)).err


@pytest.mark.parametrize("has_labels", [True, False])
async def test_a_resource_restored_by_undo_is_still_managed_by_its_folder(
    api: Api, cli: Cli, sync: Sync, has_labels: bool
) -> None:
    await sync()
    if not has_labels:
        await put(api, timeout("one", 1))
    await api.delete("/meshes/default/meshtimeouts/one")
    assert (await cli("undo", "--yes", api=api)).status == 0
    assert ((await sync()).status, (await stored(api))["one"]) == (0, "7s")


async def test_sync_check_reports_resources_deleted_by_undo_as_drift(api: Api, cli: Cli, sync: Sync) -> None:
    await sync()
    await cli("undo", "--yes", api=api)
    assert (await sync("--check")).out.count(" was deleted by ") == 3


async def test_after_undoing_an_adoption_sync_requires_the_adopt_flag_again(
    api: Api, cli: Cli, sync: Sync
) -> None:
    await put(api, timeout("one", 1))
    await sync("--adopt")
    assert (await cli("undo", "--yes", api=api)).status == 0
    assert ("use --adopt" in (await sync()).err, await stored(api)) == (True, {"one": "1s"})


async def test_an_invalid_secret_fails_sync_without_reporting_drift_of_other_resources(
    sync: Sync, folder: Path
) -> None:
    write(folder / "secret.yaml", SECRET.format("eA=="))
    await sync()
    write(folder / "secret.yaml", SECRET.format("eA==") + "labels: {kuma.io/mesh: other}\n")
    ran = await sync()
    assert (ran.status, f"at {folder}/secret.yaml" in ran.err, "MeshTimeout" in ran.out) == (1, True, False)


@pytest.mark.slow
async def test_sync_requires_batches_only_if_the_changes_exceed_one_transaction(
    api: Api, sync: Sync, folder: Path
) -> None:
    many = [SECRET.format("eA==").replace("key", f"s{n}") for n in range(TRANSACTION_DOCUMENTS_MAX)]
    write(folder / "many.yaml", *many)
    ran = await sync()
    assert (ran.status, "do not fit in one transaction" in ran.err, await stored(api)) == (1, True, {})
    assert (await sync("--in-batches")).status == 0
    index = api.worker.live.index
    write(folder / "one.yaml", timeout("one", 1))
    assert (await sync()).out.endswith(" 1 updated, 0 deleted, 1002 unchanged\n")
    assert api.worker.live.index == index + 1


async def test_global_prunes_its_own_resources_but_not_those_of_a_zone(
    make_api: ApiFactory, cli: Cli, folder: Path
) -> None:
    api = await make_api(KUMA_MODE="global")
    await api.mesh()
    labels = {OWNER: "shop", "kuma.io/origin": "zone", "kuma.io/zone": "east"}
    copy = resource(yaml.safe_load(timeout("of-east", **labels)))
    await api.worker.live.wait_for(
        (await api.store.submit(Txn((Put(Key(*copy.key), value_of(copy)),)))).index, 60
    )
    assert (await cli("sync", str(folder), "--name", "shop", api=api)).status == 0
    (folder / "one.yaml").unlink()
    assert (await cli("sync", str(folder), "--name", "shop", api=api)).status == 0
    assert list(await stored(api)) == ["of-east", "three", "two"]
    write(folder / "one.yaml", timeout("one", **{OWNER: "shop"}))
    await cli("apply", "-f", str(folder / "one.yaml"), "--prune", "-l", f"{OWNER}=shop", api=api)
    assert list(await stored(api)) == ["of-east", "one"]


async def test_a_user_who_may_not_read_secrets_can_sync_policies(
    api: Api, sync: Sync, folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    key = tokens.new_key()
    await api.put("/globalsecrets/user-token-signing-key-1", tokens.key_document(tokens.USER, key))
    token = tokens.sign(key, "1", user_claims("ci", ["ops"]), int(time.time()), 3600)
    monkeypatch.setenv("RAFTMESH_CP_TOKEN", token)
    ran = await sync()
    assert ran.status == 0, ran.err
    (folder / "one.yaml").unlink()
    assert ((await sync()).status, list(await stored(api))) == (0, ["three", "two"])
    write(folder / "secret.yaml", SECRET.format("eA=="))
    assert "Access Denied" in (await sync()).err


async def test_linked_folders_are_read_and_a_broken_link_stops_pruning(
    api: Api, sync: Sync, folder: Path, tmp_path: Path
) -> None:
    (shared := tmp_path / "shared").mkdir()
    write(shared / "four.yaml", timeout("four"))
    (folder / "linked").symlink_to(shared)
    (shared / "loop").symlink_to(folder)
    (tmp_path / "current").symlink_to(folder)
    assert (await sync(of=tmp_path / "current")).status == 0 and "four" in await stored(api)
    assert (await sync("--check")).status == 0
    shared.rename(tmp_path / "moved")
    ran = await sync()
    assert ran.status == 1 and "linked is a broken symbolic link" in ran.err
    assert "four" in await stored(api)
