"""One connection of this zone to Global, in whichever protocol Global speaks."""

import asyncio
import contextlib
import dataclasses
import json
import uuid
from collections.abc import Mapping

import grpc.aio
from msgspec.structs import replace

from cp.runtime.provenance import wall_time
from cp.runtime.settings.federation import zone_name
from cp.runtime.settings.loader import redact_settings
from cp.runtime.settings.schema import Config
from cp.runtime.view.live import LiveView
from cp.zones.link_target import LinkTarget
from cp.zones.subscriptions import update_counters
from kds.apply.writer import CopyWriter, Destination
from kds.channel import CannotConnect, GlobalAddress, open_channel
from kds.events import client as events
from kds.events import position
from kds.events.frames import ProtocolError
from kds.events.link import Cluster, EventLink
from kds.events.receiver import Superseded
from kds.events.renewal import Renewed, ask
from kds.events.session import Silent
from kds.kuma.encoding import Encoder
from kds.kuma.kinds import FROM_GLOBAL, FROM_ZONES
from kds.kuma.node import introduction_of, make_node
from kds.kuma.responding import RespondingSession
from kds.kuma.subscribing import SubscribingSession
from kds.kuma.zone.client import CallEnded, KumaExchange, ZoneCalls, run_connection
from kds.kuma.zone.identity import ZoneIdentity
from kds.kuma.zone.proxy_responses import Inspect
from kds.link import KumaLink, Link
from kds.link_status import read_allowed
from kds.rules.held_changes import LinkHold
from kds.rules.incoming import FromGlobal
from kds.rules.outgoing import ToGlobal
from kds.rules.receiver import parse_version
from mesh.kinds.mesh import MESH
from mesh.kinds.security.rollout import rotating_roots
from mesh.kinds.zone import KdsSubscription, KdsVersion, KumaCpVersion
from mesh.records import CLUSTER_ID, LINK_STATUS
from mesh.records.links import LinkStatus
from mesh.redaction import without_url_credentials
from mesh.view import View
from raftmesh_api.version import BASED_ON_KUMA, version
from raftstore.port import Store
from xds.model.inputs.cross_mesh_listeners import enabled_roots

# The timeout for Global's version, which arrives in the first message of the other sync stream.
INTRODUCTION_S = 10.0
_EXPECTED = (CannotConnect, CallEnded, events.Ended, ProtocolError, Silent, Superseded)


class LinkSession:
    """One connection from this zone to Global, over the event stream or Kuma's protocol.

    Args:
        instance: The unique name of this process.
    """

    def __init__(
        self,
        config: Config,
        store: Store,
        live: LiveView,
        encoder: Encoder,
        inspect: Inspect,
        instance: str,
    ) -> None:
        self._config = config
        self._zone = zone_name(config, live.view)
        self._store = store
        self._live = live
        self._encoder = encoder
        self._inspect = inspect
        self._instance = instance
        self._address = ""
        self._since = ""
        self._calls: ZoneCalls | None = None
        self._kuma = KumaLink(self._zone, is_connected=False)
        self._link: Link = self._kuma
        self._subscription: KdsSubscription | None = None
        self._introduced = asyncio.Event()
        self._rules = FromGlobal()
        self._hold = LinkHold(from_global=True)
        self._confirmed: set[str] = set()  # kinds whose changes from a Kuma Global the operator has confirmed

    @staticmethod
    def is_expected(error: Exception) -> bool:
        """Return whether the error is the peer's or the network's, so that its message is enough."""
        return isinstance(error, _EXPECTED)

    async def run(self, address: GlobalAddress, target: LinkTarget) -> None:
        """Connect and exchange resources until the connection ends. Raises the reason."""
        cluster = Cluster(
            store=self._store,
            live=self._live,
            id=(await self._store.status()).cluster_id,
            release=version(),
            replica=self._config.raft.node_id,
            roots=_trusted_roots,
        )
        link = EventLink(cluster, self._zone, is_global=False, preconditions=target.preconditions)
        identity = ZoneIdentity(
            name=self._zone,
            version=BASED_ON_KUMA,
            token=target.newest_token,
            cluster=cluster.id,
            log=await link.log_id(),
            key=target.key,
            meshes=len(MESH.list(self._live.view)),
            global_id=self._known_cluster(),
            permitted=position.read(self._live.view, self._zone)[0].permitted,
        )
        self._address = address.url
        channel = await open_channel(address, f"raftmesh/{version()} kds")
        try:
            calls = self._calls = ZoneCalls(channel, identity)
            await run_connection(calls, self._inspect, lambda: self._exchange(link, channel, calls, target))
        finally:
            self._since = ""
            await channel.close(None)

    async def renew(self, token: str, headers: Mapping[str, str]) -> Renewed:
        """Ask Global for the successor of a token, while `is_connected`. Raises CallRefused."""
        assert self._calls is not None
        metadata = dataclasses.replace(self._calls.zone, token=token).metadata
        return await ask(self._calls.channel, (*metadata, *headers.items()))

    async def _exchange(
        self, link: EventLink, channel: grpc.aio.Channel, calls: ZoneCalls, target: LinkTarget
    ) -> None:
        self._link = link
        with contextlib.suppress(events.NotSupported):
            self._since = wall_time()
            await events.run(channel, link, calls.zone.metadata)
        await link.forget_position()
        exchange = self._kuma_exchange(target)
        self._link = self._kuma = KumaLink(self._zone, exchange.sending, exchange.receiving, exchange.copies)
        self._since = wall_time()
        await exchange.run(calls)

    # --- Kuma -----------------------------------------------------------------------------

    def _kuma_exchange(self, target: LinkTarget) -> KumaExchange:
        replica, known = self._config.raft.node_id, LINK_STATUS.get(self._live.view, self._zone)
        held = known.held if known is not None else ()
        self._confirmed = read_allowed(self._live.view, self._zone).changed_kinds(held)
        self._hold.begin(is_behind=False, confirmed=self._confirmed)
        destination = Destination(
            store=self._store,
            live=self._live,
            actor="mesh-system:global",
            cause="sent by Global",
            via=replica,
            preconditions=target.preconditions,
        )
        settings = without_url_credentials(redact_settings(self._config))
        # This tells a Kuma Global that pod names contain their namespaces.
        settings["store"]["type"] = "kubernetes" if self._config.on_kubernetes else "raft"
        node = make_node(
            self._zone, instance=self._instance, version=BASED_ON_KUMA, config=json.dumps(settings)
        )

        async def identified(cluster: str) -> None:
            known = self._known_cluster() or target.cluster
            if known and cluster != known:
                self._hold.meet_other_global()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(INTRODUCTION_S):
                    await self._introduced.wait()
            self._rules.version = parse_version(self._kuma.peer_version)

        return KumaExchange(
            live=self._live,
            sending=RespondingSession(
                self._zone,
                FROM_ZONES,
                lambda peer: ToGlobal(self._zone, peer),
                self._encoder,
                message_bytes_max=self._config.multizone.zone.kds.max_msg_size,
            ),
            receiving=SubscribingSession(node, FROM_GLOBAL),
            copies=CopyWriter(self._zone, self._rules, destination, held, self._hold),
            introduced=self._introduce,
            identified=identified,
        )

    def _introduce(self, first: bytes) -> None:
        with contextlib.suppress(ValueError):  # the session refuses it
            known = introduction_of(first)
            self._subscription = self._opened(known.instance, known.version)
            self._kuma.peer_version = known.version.version
        self._introduced.set()

    def _opened(self, instance: str, version: KumaCpVersion) -> KdsSubscription:
        return KdsSubscription(
            id=str(uuid.uuid4()),
            global_instance_id=instance,
            zone_instance_id=self._instance,
            connect_time=self._since,
            version=KdsVersion(kuma_cp=version),
        )

    def _known_cluster(self) -> str:
        """The identity of the Global from which this zone has its resources."""
        stored = CLUSTER_ID.stored(self._live.view)
        return (CLUSTER_ID.value_of(stored) or "") if stored is not None and stored.origin == "global" else ""

    # --- status ---------------------------------------------------------------------------

    @property
    def needs_lists(self) -> bool:
        """Whether to reconnect, so that a Kuma Global resends held changes that the operator has since confirmed."""
        return (
            not read_allowed(self._live.view, self._zone).changed_kinds(self._hold.summary())
            <= self._confirmed
        )

    @property
    def is_connected(self) -> bool:
        """Whether resources are exchanged."""
        return bool(self._since) and self._link.is_connected

    def subscription(self) -> KdsSubscription | None:
        """Return this connection's subscription entry for the ZoneInsight; None until Global has identified itself."""
        if self._subscription is None and (known := self._link.status()).peer:
            self._subscription = self._opened(known.peer, KumaCpVersion(version=known.peer_version))
        if self._subscription is not None and (counters := self._link.counters) is not None:
            self._subscription = update_counters(self._subscription, counters, wall_time())
        return self._subscription

    @property
    def is_complete(self) -> bool:
        """Whether Global has sent everything that it has."""
        return self._link.is_complete

    def status(self) -> LinkStatus:
        """Return the state of the link."""
        replica = self._config.raft.node_id
        return replace(
            self._link.status(), connected=True, replica=replica, since=self._since, peer=self._address
        )


def _trusted_roots(view: View, mesh: str) -> bytes:
    return rotating_roots(view, mesh) or enabled_roots(view, mesh)
