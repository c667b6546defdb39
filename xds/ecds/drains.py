"""Predicts whether a change of a listener closes open connections, by the rules with which Envoy updates one."""

from __future__ import annotations

from collections.abc import Collection
from enum import StrEnum
from typing import Any

from xds.ecds.access import is_revoked
from xds.ecds.stream import split_for
from xds.proto import msg_of_url, serialize
from xds.types import LISTENER, Encoded

# Envoy updates a listener in place if only these fields change, and then only drains the chains that are gone.
_CHAIN_FIELDS = ("filter_chains", "default_filter_chain", "filter_chain_matcher")


class DrainReason(StrEnum):
    """Why open connections are closed when the proxy's drain time ends."""

    REMOVED = "removed"
    """The listener is removed."""
    ACCESS = "access"
    """Some client loses access. Envoy cannot single out its connections, so those of the other clients close, too."""
    TRANSPORT = "transport"
    """TLS changes, or the way in which connections are matched."""
    LISTENER = "listener"
    """A setting of the whole listener changes, such as its tags."""
    FILTERS = "filters"
    """The protocol changes, or a filter that this proxy does not get by discovery."""


def drain_reason(before: Encoded, after: Encoded | None, features: Collection[str]) -> DrainReason | None:
    """Return why replacing a listener closes connections; None if it closes none.

    Args:
        features: Those of the proxy; see `stream.discovery_features`.
    """
    if after is None:
        return DrainReason.REMOVED
    if _takes_access_away(before, after) and split_for(before, features) is not None:
        return DrainReason.ACCESS
    old = _served(before, features)
    new = _served(after, features)
    if not _transports(old) <= _transports(new) or old.listener_filters != new.listener_filters:
        return DrainReason.TRANSPORT
    keeps_chains = set(map(serialize, _chains(old))) <= set(map(serialize, _chains(new)))
    keeps_filters = _filters(old) <= _filters(new)
    if not keeps_filters:
        return DrainReason.ACCESS if _takes_access_away(before, after) else DrainReason.FILTERS
    for field in _CHAIN_FIELDS:
        old.ClearField(field)
        new.ClearField(field)
    return None if keeps_chains and old == new else DrainReason.LISTENER


def _takes_access_away(before: Encoded, after: Encoded) -> bool:
    if before.split is None or after.split is None:
        return False
    old = before.split.access
    return any(is_revoked(old[name], access) for name, access in after.split.access.items() if name in old)


def _served(listener: Encoded, features: Collection[str]) -> Any:
    split = split_for(listener, features)
    return msg_of_url(LISTENER).FromString(listener.body if split is None else split.listener.body)


def _chains(listener: Any) -> list[Any]:
    """Return the chains that can have connections."""
    return [chain for chain in (*listener.filter_chains, listener.default_filter_chain) if chain.filters]


def _transports(listener: Any) -> set[tuple[bytes, bytes]]:
    return {
        (serialize(chain.filter_chain_match), serialize(chain.transport_socket))
        for chain in _chains(listener)
    }


def _filters(listener: Any) -> set[tuple[bytes, ...]]:
    return {tuple(map(serialize, chain.filters)) for chain in _chains(listener)}
