"""The migrations of records. Each is a pure function of the state, and yields nothing once its writes are applied."""

from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import Any, NamedTuple

import msgspec

from kds.link_status import permissions_of
from kds.rules.token_keys import is_private, public_key
from mesh.kinds.security.secrets import SECRET
from mesh.kinds.zone import ZONE_INSIGHT
from mesh.policy.binding import BINDABLE_KINDS
from mesh.records import LINK_POSITION, ZONE_PERMISSIONS, ZONE_TAKEOVER
from mesh.records.record import Record
from mesh.resource import BINDING, Resource, ResourceKey
from mesh.view import View

type Change = dict[ResourceKey, Resource | None]
"""Records that must be written together; None deletes one."""

_WITHOUT_TOKEN = Record("zone-link-without-token.", bool)
_UNTYPED_TAKEOVER = Record(ZONE_TAKEOVER.name, dict[str, Any], unreadable={})


def _zones_without_token(view: View) -> Iterator[Change]:
    """A record of its own admitted a zone without a token, from any address."""
    for zone in _WITHOUT_TOKEN.suffixes(view):
        yield {_WITHOUT_TOKEN.key(zone): None, **_permitted(view, zone, without_token=True)}


def _signing_keys_of_kuma_zones(view: View) -> Iterator[Change]:
    """Every zone got the private keys for dataplane tokens. One that runs Kuma cannot issue tokens without them."""
    for insight in ZONE_INSIGHT.list(view):
        zone = insight.name
        takeover = _UNTYPED_TAKEOVER.get(view, zone)
        had_keys = takeover is None or takeover.get("earlier_release")
        runs_kuma = LINK_POSITION.stored(view, zone) is None
        if had_keys and runs_kuma and permissions_of(view, zone).signing_keys is None:
            yield _permitted(view, zone, signing_keys=True)


def _permitted(view: View, zone: str, **fields: bool) -> Change:
    record = ZONE_PERMISSIONS.resource(msgspec.structs.replace(permissions_of(view, zone), **fields), zone)
    return {record.key: record}


def _private_keys_of_global(view: View) -> Iterator[Change]:
    """A raftmesh Global now sends only the public part of these keys. If it was restored, that change would be held."""
    if not LINK_POSITION.all(view):
        return
    for secret in SECRET.list(view):
        if (
            secret.origin == "global"
            and is_private(secret)
            and isinstance(public := public_key(secret), Resource)
        ):
            yield {secret.key: None, public.key: public}


def _unchecked_bindings(view: View) -> Iterator[Change]:
    """Any author could set the label of binding policies, which had no effect. It must not get one unasked."""
    for kind in BINDABLE_KINDS:
        for policy in view.list(kind):
            if policy.labels.get(BINDING) == "true":
                yield {policy.key: replace(policy, labels={**policy.labels, BINDING: "false"})}


class Step(NamedTuple):
    """A migration.

    Attributes:
        up_to: The last cluster version whose data needs it.
        mode: The only type of control plane that needs it, or "".
    """

    changes: Callable[[View], Iterator[Change]]
    up_to: int
    mode: str = ""


STEPS = (
    Step(_zones_without_token, up_to=2, mode="global"),
    Step(_signing_keys_of_kuma_zones, up_to=2, mode="global"),
    Step(_private_keys_of_global, up_to=1, mode="zone"),
    Step(_unchecked_bindings, up_to=2),
)


def next_changes(view: View, version: int, mode: str) -> list[Change]:
    """Return the changes of the first step that has any. A later step must see them, so it has to wait."""
    for step in STEPS:
        if version <= step.up_to and step.mode in ("", mode) and (changes := list(step.changes(view))):
            return changes
    return []
