"""The state of a connected proxy: its plan, the layers of its resources, and its streams."""

from __future__ import annotations

from typing import Any

from xds.engine import Query
from xds.envoy.plans.sidecar import ProxyPlan
from xds.envoy.proxies.resource_layers import Layer, snapshot_of
from xds.model.identity.provider import Identity, IdentityHandle
from xds.types import Snapshot


class ConnectedProxy:
    """A proxy with at least one stream. Its layers: own resources, secrets, then groups."""

    def __init__(self, plan: Query) -> None:
        self.query = plan
        self.plan: ProxyPlan | None = None
        self.watched = False  # whether the engine keeps the plan up to date; set when it is first applied
        self.current_permissions: Query | None = None  # watched while the plan cannot be derived
        self.own = Layer()
        self.secrets = Layer()
        self.groups: dict[Query, Layer] = {}
        self.identities: dict[Identity, IdentityHandle] = {}
        self.snapshot: Snapshot | None = None
        # In the order of connection; each is notified of changes.
        self.streams: dict[Any, None] = {}
        self.own.users[self] = None
        self.secrets.users[self] = None

    def pending_secrets(self) -> set[str]:
        """Return the names of the secrets that are being issued."""
        return {
            name
            for identity, handle in self.identities.items()
            for name in (identity.identity_secret, identity.ca_secret)
            if name and name not in handle.secrets()
        }

    def restack(self) -> None:
        """Rebuild the snapshot after the set of layers has changed."""
        self.snapshot = snapshot_of([self.own, self.secrets, *self.groups.values()])
