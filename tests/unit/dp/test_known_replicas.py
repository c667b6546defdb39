"""The replicas that a runner keeps."""

from pathlib import Path

from msgspec.structs import replace

from dp.discovery.known_replicas import KnownReplicas
from dp.discovery.polling import Listing

FIRST, SECOND, BALANCER = (f"https://{host}:5678" for host in ("cp-1", "cp-2", "balancer"))


def test_a_removed_replica_is_forgotten_and_a_load_balancer_is_not(tmp_path: Path) -> None:
    known = KnownReplicas(tmp_path / "replicas", [FIRST, BALANCER], "ca")
    for members in ([FIRST, SECOND], [SECOND], []):
        known.update(members)
    restarted = KnownReplicas(tmp_path / "replicas", [FIRST, BALANCER], "ca")
    assert known.addresses == restarted.addresses == (SECOND, BALANCER)


def test_saved_replica_addresses_are_ignored_if_the_ca_or_configured_address_changed(tmp_path: Path) -> None:
    KnownReplicas(tmp_path / "replicas", [FIRST], "ca").update([SECOND])
    assert KnownReplicas(tmp_path / "replicas", [FIRST], "another ca").addresses == (FIRST,)
    assert KnownReplicas(tmp_path / "replicas", [BALANCER], "ca").addresses == (BALANCER,)


def test_listings_of_the_same_replicas_in_another_order_are_alike() -> None:
    listing = Listing((FIRST, SECOND), refresh_s=2, ca="ca")
    assert listing.is_like(Listing((SECOND, FIRST), refresh_s=2.2, ca="ca"))
    assert not listing.is_like(replace(listing, addresses=(FIRST,)))
    assert not listing.is_like(replace(listing, ca="another ca"))
