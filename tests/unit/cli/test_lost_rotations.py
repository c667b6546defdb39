"""A restored Global adopts the MeshIdentity that its zones use, and trusts no zone more than before."""

from __future__ import annotations

import pytest

from chaos.builders import Json, mesh_trust, policy
from raftmesh.api.confirmations import HeldChange
from raftmesh.api.transactions import Delete
from raftmesh.cli.errors import CommandError
from raftmesh.cli.identity.lost_rotations import lost_rotations

MAIN = policy(
    "MeshIdentity", "main", provider={"type": "Bundled", "bundled": {"autogenerate": {"enabled": True}}}
)
SHARED = [mesh_trust(f"main-of-{zone}", zone, "retired") for zone in ("east", "west")]


def published(zone: str, identity: str, domain: str = "") -> Json:
    return mesh_trust(f"{identity}-{zone}", domain or zone, "current") | {
        "labels": {"kuma.io/origin": "zone", "kuma.io/zone": zone},
        "status": {"origin": {"kri": f"kri_mid_default___{identity}_"}},
    }


def test_a_current_backup_has_lost_no_rotation() -> None:
    assert not list(
        lost_rotations([MAIN], [*SHARED, published("east", "main"), published("east", "other")], [])
    )


def test_a_ca_is_only_shared_in_place_of_its_predecessor() -> None:
    of_zones = [
        published("east", "main-3"),
        published("west", "main-3", domain="east"),
        published("north", "main-3"),
    ]
    (rotation,) = lost_rotations([MAIN], SHARED + of_zones, [])
    writes = [
        f"-{write.name}" if isinstance(write, Delete) else write.resource["name"]
        for write in rotation.operations
    ]
    assert writes == ["main-3", "-main", "main-3-of-east", "-main-of-east"]


@pytest.mark.parametrize("in_west", ["main", "main-3"])
def test_one_zone_cannot_choose_the_successor(in_west: str) -> None:
    with pytest.raises(CommandError, match="not all zones"):
        list(lost_rotations([MAIN], [published("east", "main-2"), published("west", in_west)], []))


def test_a_provided_ca_is_not_replaced_by_a_generated_one() -> None:
    held = HeldChange(
        "zone/east/Secret", "zone-differs", "", ("- Secret default/main-2-root-ca",), kind="Secret"
    )
    with pytest.raises(CommandError, match="provided CA"):
        list(lost_rotations([MAIN], [published("east", "main-2")], [held]))
