"""Global's side of the links with zones: serves Kuma's protocol on every replica, and records what it knows of zones.

    zone --six calls--> GlobalServer --admission--> GlobalSide --claim--> sessions --> log
                                                        └--> ZoneInsight and link status (cp/zones/reports.py)

Nothing is sent or stored before this Global has taken the zone over (kds/takeover.py), the connection holds the name of
its zone (cp/zones/claims.py), and this replica's view is known to be complete. The calls of one connection belong
together. Behind a load balancer that distributes calls, one may arrive alone. It is served if it has the secret of the
cluster that holds the name, or if the operator allows that for the zone: nothing ties the calls of Kuma together.
"""

import asyncio
import contextlib
import logging
import uuid
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Mapping
from functools import partial

from cp.auth.token_watch import TokenWatch
from cp.auth.tokens import ZONE, token_in
from cp.runtime.provenance import ACTOR, wall_time
from cp.runtime.settings.schema import Config
from cp.runtime.view.live import LiveView
from cp.zones.admission import Refusals, ZoneAdmission
from cp.zones.claims import Claims, NotOwner, is_guest, is_holder, why_name_is_taken
from cp.zones.connection import EVENTS, ZoneConnection
from cp.zones.link_keys import requested_generation
from cp.zones.link_target import expiry_of
from cp.zones.subscriptions import holder
from kds.apply.writer import CopyWriter, Destination
from kds.events.link import Cluster, EventLink
from kds.events.renewal import NOT_RENEWABLE, Renewed
from kds.kuma import messages
from kds.kuma.encoding import Encoder
from kds.kuma.global_server import ZoneCall
from kds.kuma.kinds import FROM_GLOBAL, FROM_ZONES
from kds.kuma.node import Introduction, introduction_of, make_node
from kds.kuma.proxy_requests import ProxyRequests
from kds.kuma.responding import RespondingSession
from kds.kuma.responding_call import serve_call
from kds.kuma.subscribing import SubscribingSession
from kds.kuma.subscribing_call import subscribe
from kds.kuma.zone.identity import JOINING_HEADER, MESHES_HEADER
from kds.link_status import holder_of, permissions_of
from kds.port import CallRefused, read_after
from kds.rules.incoming import FromZone
from kds.rules.outgoing import ToZone
from kds.takeover import (
    CONFIRMED,
    Takeovers,
    as_new,
    first_lists,
    lost_permissions,
    takeover_from_metadata,
    why_refused,
)
from mesh.kinds.zone import ZONE as ZONE_KIND
from mesh.kinds.zone import KdsSubscription, KdsVersion
from mesh.records import LINK_STATUS
from mesh.records.links import Holder
from mesh.view import View
from raftmesh_api.version import BASED_ON_KUMA, version
from raftstore.port import Store
from raftstore.types import Exists, Key, Precondition
from xds.config_source import AdmittedHeaders

log = logging.getLogger(__name__)

FIRST_REQUEST_S = 30.0
# If no other call of the connection has claimed the name by then, it may have reached another replica.
ALONE_S = 10.0
# A zone may report its health before it opens the other calls.
CHECKED_MAX = 1_000
SUPERSEDED = "the zone has opened a newer stream"


class GlobalSide:
    """Handles the KDS calls of zones on Global (implements kds.kuma.global_server.Zones).

    Args:
        report: Called with a zone's name when its link state has changed.
        progress: Called instead if only counters have changed.
        is_complete: See Claims.
    """

    def __init__(
        self,
        config: Config,
        store: Store,
        live: LiveView,
        report: Callable[[str], None],
        progress: Callable[[str], None],
        is_complete: Callable[[View], bool],
    ) -> None:
        self._node_id = config.raft.node_id
        kds = config.multizone.global_.kds
        self._health_interval_s = kds.zone_health_check.poll_interval
        self._message_bytes_max = kds.max_msg_size
        self._store = store
        self._live = live
        self._report = report
        self._progress = progress
        self._admission = ZoneAdmission(config, live, live.clock.now)
        self._tokens = TokenWatch(live, live.clock.now)
        self._claims = Claims(store, live, self._node_id, self._serves, is_complete)
        self._encoder = Encoder()
        self._takeovers = Takeovers(store, live, ACTOR)
        self._checked: dict[tuple[str, str], str] = {}
        self.connections: dict[tuple[str, str], ZoneConnection] = {}
        self.refusals = Refusals(live)
        self.inspections: dict[tuple[str, str], ProxyRequests] = {}

    # --- Zones ----------------------------------------------------------------------------

    def admit(self, zone: str, headers: Mapping[str, str], client: str, connection: str) -> bool:
        # A health check is a new call, with the token of the open streams, which may have expired since.
        known = self.connections.get((zone, connection))
        if known is not None and any(token_in(call.headers) == token_in(headers) for call in known.calls):
            headers = AdmittedHeaders(headers)
        return self._admission.admit(zone, headers, client)

    def refused(self, zone: str, client: str, refused: CallRefused) -> None:
        if self.refusals.note(zone, refused, client):
            self._report(zone)

    async def serve(self, call: ZoneCall) -> None:
        with self._connected(call) as connection:
            if call.method == messages.GLOBAL_TO_ZONE:
                with self._holding(connection, call):
                    await self._send_copies(call, connection)
            elif call.method == messages.ZONE_TO_GLOBAL:
                await self._receive_copies(call, connection)
            else:
                await self._wait_for_claim(connection, call)
                await self._inspect(call)

    @contextlib.asynccontextmanager
    async def link(self, call: ZoneCall) -> AsyncIterator[EventLink]:
        """Claim a raftmesh zone's name, and yield the link that serves its event stream. Raises CallRefused."""
        with self._connected(call) as connection, self._holding(connection, call):
            await self._takeovers.record(call.zone, takeover_from_metadata(self._live.view, call.headers))
            lost = lost_permissions(self._live.view, call.zone, call.headers)
            if lost or not call.log:
                await self._takeovers.note_restore(call.zone, lost)
                if self._takeovers.is_held(call.zone):
                    raise CallRefused("FAILED_PRECONDITION", why_refused(self._live.view, call.zone))
            # The zone only tells its version later, in its Hello frame.
            notice = await self._claim(connection, call, Introduction())
            cluster = (await self._store.status()).cluster_id
            here = Cluster(
                store=self._store, live=self._live, id=cluster, release=version(), replica=self._node_id
            )
            link = connection.link = EventLink(
                here,
                call.zone,
                is_global=True,
                notice=notice,
                preconditions=_preconditions_of(call.zone),
                on_hello=partial(self._note_version, call.zone),
            )
            yield link

    def _note_version(self, zone: str, release: str) -> None:
        log.info("zone %s: runs raftmesh %.64r", zone, release)
        self._report(zone)

    async def check_health(self, call: ZoneCall) -> float:
        if JOINING_HEADER in call.headers and (
            reason := why_name_is_taken(self._live.view, call.zone, _claimant(call))
        ):
            raise NotOwner("ALREADY_EXISTS", reason)
        is_of_zone = self._may_be_separate(call)
        connections = [
            candidate for candidate in self.of(call.zone) if is_of_zone or candidate.peer == call.connection
        ]
        for connection in connections:
            connection.health_at = wall_time()
            connection.alive_at = asyncio.get_running_loop().time()
        if not connections:
            self._checked[call.zone, call.connection] = wall_time()
            if len(self._checked) > CHECKED_MAX:
                del self._checked[next(iter(self._checked))]
        self._progress(call.zone)
        return self._health_interval_s

    def renew_token(self, call: ZoneCall) -> Renewed:
        """Return the token that a zone is to use from now on. Raises CallRefused."""
        if not call.has_token:
            raise CallRefused(NOT_RENEWABLE, "this zone needs no token")
        renewed, expires_s = self._admission.renew(token_in(call.headers), requested_generation(call.headers))
        for connection in self.of(call.zone):
            if connection.peer == call.connection or self._may_be_separate(call):
                connection.token_expires_s, connection.token_renews = expires_s, True
        self._progress(call.zone)
        return renewed

    def readmit(self, call: ZoneCall, connection: ZoneConnection) -> None:
        """Authenticate an open call again, and close its connection if that fails."""
        try:
            self._admission.admit(call.zone, AdmittedHeaders(call.headers), call.client)
        except CallRefused as refused:
            connection.end(refused.code, refused.detail)

    def of(self, zone: str) -> list[ZoneConnection]:
        """Return the connections of a zone to this replica."""
        return [connection for connection in self.connections.values() if connection.zone == zone]

    def follow(self, zones: Iterable[str]) -> None:
        """Close the connections of these zones that no longer hold their zone name in the view."""
        for connection in [candidate for zone in zones for candidate in self.of(zone)]:
            zone, mine = connection.zone, connection.subscription
            if connection.guest is not None and connection.guest != holder_of(self._live.view, zone).rival:
                connection.end("UNAVAILABLE", "a different cluster now owns the zone's name; reconnect")
            if not connection.claimed.is_set():
                continue
            held = holder(self._live.view, zone)
            if ZONE_KIND.get(self._live.view, "", zone) is None:
                connection.end("UNAVAILABLE", f"zone {zone!r} was deleted on Global")
            elif held is None or mine is None or held.id != mine.id:
                connection.end("UNAVAILABLE", "another replica serves this zone; reconnect")

    def follow_permissions(self, zone: str) -> None:
        """End the connections of a zone whose permissions have changed. The next ones get the new permissions."""
        for connection in self.of(zone):
            for call in list(connection.calls):
                self.readmit(call, connection)
            connection.end("UNAVAILABLE", "the permissions of the zone have changed; reconnect")

    def readmit_all(self) -> None:
        """Authenticate all open calls again, and close the connections for which that fails."""
        for connection in list(self.connections.values()):
            for call in list(connection.calls):
                self.readmit(call, connection)

    # --- connections ----------------------------------------------------------------------

    @contextlib.contextmanager
    def _connected(self, call: ZoneCall) -> Iterator[ZoneConnection]:
        """Register a call with its connection while it is served, and cancel older calls of the same method."""
        connection = self.connections.setdefault(
            (call.zone, call.connection), ZoneConnection(call.zone, call.connection)
        )
        connection.health_at = self._checked.pop((call.zone, call.connection), connection.health_at)
        for other in [open_call for open_call in connection.calls if open_call.method == call.method]:
            other.end("CANCELLED", SUPERSEDED)
        connection.calls[call] = wall_time()
        try:
            with self._tokens.watching(ZONE, token_in(call.headers), lambda: self.readmit(call, connection)):
                yield connection
        finally:
            del connection.calls[call]
            if not connection.calls:
                del self.connections[call.zone, call.connection]
            self._report(call.zone)

    @contextlib.contextmanager
    def _holding(self, connection: ZoneConnection, call: ZoneCall) -> Iterator[None]:
        """Release the zone name and close the connection's other calls when the claiming call exits.

        The zone closes them too. Nothing happens if it has opened a newer call of the same method.
        """
        try:
            yield
        finally:
            if not any(other.method == call.method for other in connection.calls if other is not call):
                connection.subscription = None
                connection.claimed.clear()
                connection.end("UNAVAILABLE", "the resource stream has ended; reconnect")

    def _serves(self, subscription_id: str) -> bool:
        return any(
            connection.subscription is not None and connection.subscription.id == subscription_id
            for connection in self.connections.values()
        )

    def _may_be_separate(self, call: ZoneCall) -> bool:
        """Return whether a call is accepted for its zone although another connection holds the zone name."""
        view = self._live.view
        return is_holder(view, call.zone, _claimant(call)) or permissions_of(view, call.zone).separate_calls

    async def _wait_for_claim(self, connection: ZoneConnection, call: ZoneCall) -> None:
        """Wait until the connection holds the name of its zone. Raises CallRefused."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(ALONE_S):
                await connection.claimed.wait()
                return
        if any(open_call.method in (messages.GLOBAL_TO_ZONE, EVENTS) for open_call in connection.calls):
            await connection.claimed.wait()  # or until that call is refused, which ends the connection
            return
        await self._live.become_current()
        if holder(self._live.view, connection.zone) is None:
            raise CallRefused("UNAVAILABLE", "the zone has no open GlobalToZoneSync stream yet")
        if not self._may_be_separate(call):
            raise CallRefused(
                "PERMISSION_DENIED",
                f"another connection holds the name {call.zone!r}; if a load balancer distributes the calls of that "
                f"zone, run `raftmesh zone allow {call.zone} --separate-calls` on Global",
            )
        connection.is_separate = True

    async def _claim(self, connection: ZoneConnection, call: ZoneCall, introduced: Introduction) -> str:
        """Acquire the zone name for a connection. Raises CallRefused.

        Return "", or the reason why the cluster may only receive resources, as a guest.
        """
        subscription = KdsSubscription(
            id=str(uuid.uuid4()),
            global_instance_id=self._node_id,
            zone_instance_id=call.cluster or introduced.instance,
            connect_time=wall_time(),
            version=KdsVersion(kuma_cp=introduced.version),
            config=introduced.config,
            auth_token_provided=call.has_token,
        )
        connection.claimed.clear()
        connection.subscription = subscription
        if call.has_token and not connection.token_renews:
            connection.token_expires_s = expiry_of(token_in(call.headers))
        try:
            self._takeovers.require(call.zone)
            was_served = (
                takeover_from_metadata(self._live.view, call.headers) == CONFIRMED
                and call.headers[MESHES_HEADER] != "0"
            )
            await self._claims.take(call.zone, subscription, _claimant(call), was_served)
        except CallRefused as refused:
            connection.subscription = None
            if (
                isinstance(refused, NotOwner)
                and call.method == EVENTS
                and is_guest(self._live.view, call.zone, _claimant(call))
            ):
                connection.guest = _claimant(call)
                self.refused(call.zone, call.client, refused)
                return refused.detail
            connection.end(refused.code, refused.detail)
            raise
        for older in self.of(connection.zone):
            if older is not connection and older.claimed.is_set():
                older.end("CANCELLED", SUPERSEDED)
        known, kuma = LINK_STATUS.get(self._live.view, connection.zone), connection.kuma
        kuma.peer, kuma.peer_version = (
            subscription.zone_instance_id or connection.peer,
            introduced.version.version,
        )
        kuma.held = known.held if known else ()
        connection.claimed.set()
        self._report(connection.zone)
        of_version = f", version {introduced.version.version}" if introduced.version.version else ""
        log.info("zone %s: connected%s, instance %s", connection.zone, of_version, kuma.peer)
        return ""

    # --- calls ----------------------------------------------------------------------------

    async def _send_copies(self, call: ZoneCall, connection: ZoneConnection) -> None:
        zone = call.zone
        try:
            async with asyncio.timeout(FIRST_REQUEST_S):
                first = await call.read()
        except TimeoutError:
            raise CallRefused("DEADLINE_EXCEEDED", f"no request within {FIRST_REQUEST_S:g} s") from None
        if first is None:
            return
        try:
            introduced = introduction_of(first)
        except ValueError as error:
            raise CallRefused("INVALID_ARGUMENT", str(error)) from None
        await self._takeovers.wait(zone)
        await self._takeovers.note_restore(zone)
        await self._claim(connection, call, introduced)
        if self._takeovers.is_held(zone):
            log.warning("%s", why_refused(self._live.view, zone))
        while self._takeovers.is_held(zone):  # without a response, the zone keeps what it has
            await self._live.wait_for(self._live.index + 1, ALONE_S)
        rule = partial(ToZone, signing_keys=self._admission.gets_signing_keys(zone))
        session = RespondingSession("global", FROM_GLOBAL, rule, self._encoder, zone, self._message_bytes_max)
        connection.kuma.sending = session
        read = read_after([first], call.read)
        await serve_call(session, self._live, read, call.write, lambda: self._progress(zone))

    async def _receive_copies(self, call: ZoneCall, connection: ZoneConnection) -> None:
        zone = call.zone
        session = SubscribingSession(
            make_node(zone, instance=self._node_id, version=BASED_ON_KUMA), FROM_ZONES
        )
        unread: list[bytes] = []
        if not self._takeovers.is_decided(zone):
            for request in session.begin():
                await call.write(request.data)
            lists, unread = await first_lists(call.read)
            await self._takeovers.record(zone, as_new(self._live.view) if lists == CONFIRMED else lists)
        self._takeovers.require(zone)
        await self._wait_for_claim(connection, call)
        destination = Destination(
            store=self._store,
            live=self._live,
            actor=f"mesh-system:zone/{zone}",
            cause=f"sent by zone {zone}",
            via=self._node_id,
            preconditions=_preconditions_of(zone),
        )
        known = LINK_STATUS.get(self._live.view, zone)
        copies = CopyWriter(zone, FromZone(zone), destination, known.held if known else ())
        connection.kuma.receiving, connection.kuma.copies = session, copies
        await subscribe(
            session,
            copies,
            self._live,
            read_after(unread, call.read),
            call.write,
            lambda: self._progress(zone),
        )

    async def _inspect(self, call: ZoneCall) -> None:
        requests = ProxyRequests(call.method, call.write)
        self.inspections[call.zone, call.method] = requests
        self._report(call.zone)
        try:
            while (message := await call.read()) is not None:
                requests.answered(message)
        finally:
            requests.close()
            if self.inspections.get((call.zone, call.method)) is requests:
                del self.inspections[call.zone, call.method]


def _preconditions_of(zone: str) -> tuple[Precondition, ...]:
    """Require that the Zone exists: resources stored after its deletion would never be removed."""
    return (Exists(Key("Zone", "", zone)),)


def _claimant(call: ZoneCall) -> Holder:
    return Holder(call.client, call.key_hash, call.log)
