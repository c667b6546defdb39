"""The interface between the ADS server and the source of each proxy's configuration.

The server (xds/server/ads_server.py) authenticates a stream, then calls `ConfigSource.connect` once, with
what the first request said about the node. The source answers with a handle, and calls `on_change`
on the event loop whenever what the proxy should have changes. Both sides are synchronous: the
derivation decides when to run, the stream decides what to send and when.

Two rules keep a lagging replica from breaking a proxy:

- `snapshot()` is None until the source knows the proxy (its Dataplane has not reached this
  replica's view yet, or the first derivation is still running). The stream then sends no response. An
  empty mapping, on the contrary, means that the proxy should have nothing: a client that reconnects
  with resources has to remove them.
- when `on_change(deltas)` is called, `snapshot()` already includes those deltas, and it is authoritative:
  the deltas name everything that changed, but a resource that one group releases may still exist as
  part of another. The first call after a None snapshot may have no deltas at all: it only means that the
  snapshot is available.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from typing import Any, Protocol

from xds.demand_requests import OnDemandRequest
from xds.types import Delta, Snapshot


@dataclass(frozen=True, slots=True)
class NodeInfo:
    """What a client says about itself in the first request of a stream.

    id: "<mesh>.<name>" for a dataplane, ".<name>" for a zone proxy.
    cluster: the service name of the node, as set in the bootstrap.
    metadata: Node.metadata as JSON values, e.g. {"dataplane.proxyType": "ingress", ...}.
    version: Envoy's version, "1.40.0", or "" if the client does not send it.
    address: IP address that the stream came from, as the connection shows it; "" if unknown.
    resumed: the client has resources from an earlier stream.
    on_demand_requests: those that it has sent on earlier streams.
    is_on_demand: whether it has only the destinations that it uses; None if that is unknown.
    """

    id: str
    cluster: str = ""
    metadata: Mapping[str, Any] = field(default_factory=dict)
    version: str = ""
    address: str = field(default="", compare=False)
    resumed: bool = field(default=False, compare=False)
    on_demand_requests: Sequence[OnDemandRequest] = field(default=(), compare=False)
    is_on_demand: bool | None = field(default=None, compare=False)


OnChange = Callable[[Sequence[Delta]], None]


class ProxyHandle(Protocol):
    """One connected proxy, as its source sees it."""

    def snapshot(self) -> Snapshot | None:
        """Everything the proxy should have now; None while that is not known yet."""

    def pending_secrets(self) -> Collection[str]:
        """Return the names of the secrets that are being issued and not yet in the snapshot."""

    def ask(self, requests: Sequence[OnDemandRequest]) -> None:
        """The proxy asks for destinations. Those that it may reach are added to the snapshot."""

    def close(self) -> None:
        """The stream ended: `on_change` is not called again. Idempotent."""


class ConfigSource(Protocol):
    """Derives what each proxy should have."""

    def connect(self, node: NodeInfo, on_change: OnChange) -> ProxyHandle:
        """Start to follow the configuration of `node`. Must not call `on_change` before it returns."""


class StreamRefused(Exception):
    """A stream is not admitted. `code` is a gRPC status name, `detail` is sent to the client."""

    def __init__(self, code: str, detail: str) -> None:
        super().__init__(f"{code}: {detail}")
        self.code = code
        self.detail = detail


class AdmittedHeaders(dict[str, str]):
    """The headers of an open stream, for a later check: its token may have expired since it was admitted."""


class Authenticator(Protocol):
    """Checks the credentials of a proxy. Has no side effects, so it may be asked any number of times."""

    async def admit(self, node: NodeInfo, headers: Mapping[str, str]) -> None:
        """Return to admit; raise StreamRefused("UNAUTHENTICATED", "...") otherwise.

        headers: the call's initial metadata, lower-case names; the token is in "authorization".
        Checks of a stream that is already open have AdmittedHeaders.
        """


class Freshness(Protocol):
    """Delays a stream while its client may have a newer configuration than the source."""

    async def wait(self, resumed: bool, node_id: str) -> bool:
        """Return to continue; raise StreamRefused to end the stream. Called before `Authenticator.admit`.

        resumed: the client has resources from an earlier stream, here or at another replica.
        Returns whether those may still be newer; then the client only gets its certificate, until `catch_up` returns.
        """

    async def catch_up(self, node_id: str) -> None:
        """Return once the source has all that was committed before this call."""

    async def confirm(self) -> None:
        """Return once a quorum has confirmed that this replica is current; raise StreamRefused if none does soon."""


EndStream = Callable[[str, str], None]
"""Ends a stream with the name of a gRPC status and its detail."""
WatchToken = Callable[[NodeInfo, Mapping[str, str], EndStream], AbstractContextManager[None]]
"""During the block, ends an admitted stream as soon as the token in its headers is no longer valid."""
