"""The zone's side of the link with Global: the leader of the zone connects, and records the state of the link.

    record or settings --> address, token --> channel --+--> events, if Global runs raftmesh (kds/events)
                                                         +--> Kuma's protocol otherwise (kds/kuma)

The zone never depends on the link: its proxies are served from the log of the zone, whatever happens to Global.

Global keeps its state of a connection by the name of the zone. If it runs Kuma, and the machine of the previous leader
has failed, it clears that state when it notices that, though the new leader is connected by then, and sends no more
changes. So after a leader that did not close its connection, the new one connects once more when that has happened.
"""

import asyncio
import base64
import contextlib
import logging
import math
import random
import secrets
from collections.abc import Hashable, Mapping, Sequence
from typing import Any

from msgspec.structs import replace

from cp.http_errors import Problem
from cp.limits import INDEX_WAIT_S
from cp.proxies.server.envoy_admin import CredentialFilter, EnvoyAdmin, target_of
from cp.restore.epoch import awaits_keys
from cp.runtime.provenance import ACTOR, wall_time
from cp.runtime.reconciliation.leadership import Leadership
from cp.runtime.settings.federation import TOKEN, is_federated, zone_name
from cp.runtime.settings.schema import Config
from cp.runtime.view.live import LiveView
from cp.write.operations import DeleteOp, Expect, Operation, PutOp
from cp.write.writer import Origin, ResourceWriter
from cp.zones.link_keys import is_rotating, renewal_headers
from cp.zones.link_session import LinkSession
from cp.zones.link_target import CLUSTER_KEY, RENEWED_TOKEN, LinkTarget, expiry_of, link_target
from cp.zones.queries.serving import ZoneQueryServer
from cp.zones.subscriptions import close_subscriptions, open_subscription, update_subscription
from kds.channel import CannotConnect, GlobalAddress
from kds.events.renewal import NOT_RENEWABLE, Renewed
from kds.kuma.encoding import Encoder
from kds.kuma.messages import MESSAGE_BYTES_MAX
from kds.kuma.proxy_requests import QUERY_PREFIX, CannotInspect
from kds.link_status import newly_held, urgent
from kds.port import CallRefused
from mesh.documents.codec import to_document
from mesh.formats.pem import certificates_in
from mesh.kinds.security.secrets import GLOBAL_SECRET
from mesh.kinds.zone import ZoneInsight
from mesh.records import CONFIRMATION, GLOBAL_LINK, GLOBAL_REPLICAS, LINK_STATUS, ZONES_SETTLED
from mesh.records.links import LinkStatus
from mesh.resource import Resource, ResourceKey
from mesh.tasks.backoff import Backoff
from mesh.tasks.concurrency import race
from raftstore.errors import StoreError
from raftstore.port import Store

log = logging.getLogger(__name__)

# Seconds between two checks of the settings of the link, its token and its status.
CHECK_S = 1.0
# After Global was away, its zones are back within this time.
RETRY_S_MIN, RETRY_S_MAX = 1.0, 15.0
# A connection that lasted this long resets the back-off.
GOOD_S = 60.0
# Kuma notices a dead connection after 30 s.
UNCLOSED_S = 35.0
REPORT_S = 10.0
# The longest back-off after a failed token renewal.
RENEWAL_RETRY_S_MAX = 300.0
# Between two requests for the addresses of Global's replicas.
DISCOVERY_S = 10.0
# The interval of token renewal requests while either side rotates its keys.
ROTATION_S = 3.0
REPLICAS_MAX = 16
CHUNK_BYTES = 1 << 16
_PATHS = {"xds": "/config_dump", "stats": "/stats", "clusters": "/clusters"}


class ZoneSide:
    """Maintains the zone's link with Global. It runs in one worker of each replica, and connects only on the leader."""

    def __init__(
        self,
        config: Config,
        store: Store,
        live: LiveView,
        resources: ResourceWriter,
        instance: str,
        queries: ZoneQueryServer,
    ) -> None:
        self._config = config
        self._store = store
        self._live = live
        self._resources = resources
        self._instance = instance
        self._encoder = Encoder()
        self._inspection = ProxyInspection(live, queries)
        self._session: LinkSession | None = None
        self._last_error = ""
        self._token_expires_s, self._token_renews = 0, False
        self._unclosed = False
        self._stopping = asyncio.Event()
        self._closed = asyncio.Event()
        self._closed.set()

    @property
    def _zone(self) -> str:
        return zone_name(self._config, self._live.view)

    async def run(self, leadership: Leadership) -> None:
        """Keep the link while this replica is the leader, until cancelled.

        This is not a controller: after losing the leadership, it still records that its connection is closed.
        """
        while True:
            await leadership.until(is_leader=True)
            if (wanted := self._wanted()) is not None:
                self._closed.clear()
                try:
                    await race(self._lead(wanted), leadership.until(is_leader=False), self._stopping.wait())
                    await self._write_status()
                finally:
                    self._closed.set()
            await asyncio.sleep(CHECK_S)

    async def stop(self) -> None:
        """Close the connection, and record that: the next leader then need not wait for it."""
        self._stopping.set()
        await self._closed.wait()

    def _wanted(self) -> Hashable | None:
        """Return a value that changes whenever the zone must reconnect; None if it is stopping or has no Global."""
        view = self._live.view
        if self._stopping.is_set() or not is_federated(self._config, view):
            return None
        keys = (GLOBAL_LINK.key(), ("GlobalSecret", "", TOKEN))
        versions = tuple(found.version if (found := view.get(*key)) is not None else 0 for key in keys)
        needs_lists = self._session is not None and self._session.needs_lists
        return versions, needs_lists

    async def _lead(self, wanted: Hashable) -> None:
        """Keep the link connected, its token renewed and its status recorded, until `_wanted` changes."""
        before = LINK_STATUS.get(self._live.view, self._zone)
        self._unclosed = before is not None and before.connected and before.protocol == "kds"
        self._last_error = ""
        self._token_renews = before is not None and before.token_renews
        try:
            await race(self._until_changed(wanted), self._connect(), self._renew(), self._report())
        finally:
            self._session = None

    async def _until_changed(self, wanted: Hashable) -> None:
        while self._wanted() == wanted:
            await asyncio.sleep(CHECK_S)

    # --- connecting -----------------------------------------------------------------------

    async def _connect(self) -> None:
        """Connect to the addresses of Global in turn, for ever."""
        await self._live.become_current()  # Global deletes resources that the first message omits
        while awaits_keys(self._config, self._live.view):  # Global knows this cluster by one of them
            await asyncio.sleep(RETRY_S_MIN)
        clock = asyncio.get_running_loop().time
        backoff = Backoff(RETRY_S_MIN, RETRY_S_MAX)
        while True:
            view = self._live.view
            if GLOBAL_SECRET.get(view, "", CLUSTER_KEY) is None:
                await self._keep_secret(CLUSTER_KEY, secrets.token_hex(32), "the zone connects to Global")
            try:
                target = await asyncio.to_thread(link_target, self._config, self._live.view)
                addresses = target.addresses if target is not None else ()
            except CannotConnect as error:
                self._failed(str(error))
                target, addresses = None, ()
            for address in addresses:
                assert target is not None
                began = clock()
                await self._exchange(address, target)
                if clock() - began >= GOOD_S:
                    backoff.succeeded()
                await asyncio.sleep(random.uniform(0.1, RETRY_S_MIN))
            await asyncio.sleep(backoff.failed() * random.uniform(0.5, 1.0))

    async def _exchange(self, address: GlobalAddress, target: LinkTarget) -> None:
        """Run one connection to Global until it closes, and log why it failed."""
        session = LinkSession(
            self._config, self._store, self._live, self._encoder, self._inspection.inspect, self._instance
        )
        self._session = session
        until_s = UNCLOSED_S if self._unclosed else None
        try:
            async with asyncio.timeout(until_s) as limit:
                await session.run(address, target)
        except TimeoutError:
            if not limit.expired():
                raise
            self._unclosed = False
            log.info("reconnecting to Global, because the previous leader did not close its connection")
        except Exception as error:
            self._failed(str(error) or type(error).__name__)
            if not session.is_expected(error):
                log.exception("the link with Global failed")
        finally:
            self._session = None

    async def _keep_secret(self, name: str, value: str, cause: str) -> None:
        document = {"type": "GlobalSecret", "name": name, "data": base64.b64encode(value.encode()).decode()}
        await self._keep(document, cause)

    async def _keep_replicas(self, urls: Sequence[str]) -> None:
        # Without TLS, the next connection would reveal the zone's token.
        secure = sorted(url for url in urls[:REPLICAS_MAX] if GlobalAddress(url).is_secure)
        if secure and secure != GLOBAL_REPLICAS.get(self._live.view):
            await self._keep(GLOBAL_REPLICAS.document(secure), "the replicas of Global have changed")
            log.info("the replicas of Global are %s", ", ".join(secure))

    async def _follow_rotation(self, renewed: Renewed) -> None:
        if renewed.is_settled:
            await self._keep(
                ZONES_SETTLED.document(int(self._live.clock.now())), "the other zones are connected"
            )
        view = self._live.view
        link = GLOBAL_LINK.get(view)
        if link and link.ca and renewed.ca_version > link.ca_version and certificates_in(renewed.ca.encode()):
            document = GLOBAL_LINK.document(replace(link, ca=renewed.ca, ca_version=renewed.ca_version))
            # The zone may be leaving just now.
            await self._keep(
                document, "the CA of Global has changed", Expect(version=GLOBAL_LINK.version(view))
            )

    async def _keep(self, document: Mapping[str, str], cause: str, expect: Expect = Expect()) -> None:
        """Write a secret or record of the link. The link also works without it, so a failure is only logged."""
        try:
            async with asyncio.timeout(INDEX_WAIT_S):
                await self._resources.write(
                    [PutOp(document, expect=expect)], Origin(actor=ACTOR, cause=cause)
                )
        except (Problem, StoreError, TimeoutError) as error:
            log.warning("%s %s is not written yet: %s", document["type"], document["name"], error)

    def _failed(self, reason: str) -> None:
        if reason != self._last_error:
            log.warning("not connected to Global: %s", reason)
        self._last_error = reason

    # --- the token ------------------------------------------------------------------------

    async def _renew(self) -> None:
        """Renew the token when Global says that it is due. Global is asked again for each new token or connection."""
        clock, backoff = asyncio.get_running_loop().time, Backoff(RETRY_S_MIN, RENEWAL_RETRY_S_MAX)
        asked: tuple[str, LinkSession] | None = None
        due = 0.0
        while True:
            with contextlib.suppress(CannotConnect):  # which the next connection reports
                target = await asyncio.to_thread(link_target, self._config, self._live.view)
                token, session = target.newest_token if target is not None else "", self._session
                self._token_expires_s = expiry_of(token)
                if is_rotating(self._live.view) and math.isfinite(due):
                    due = min(due, clock() + ROTATION_S)
                is_due = asked != (token, session) or clock() >= due
                if target is not None and token and session is not None and session.is_connected and is_due:
                    asked, due = (token, session), clock() + await self._ask(session, target, backoff)
            await asyncio.sleep(CHECK_S)

    async def _ask(self, session: LinkSession, target: LinkTarget, backoff: Backoff) -> float:
        """Request a token renewal, and store the result. Return the seconds until the next request."""
        try:
            renewed = await session.renew(target.newest_token, renewal_headers(self._live.view, target))
        except CallRefused as refused:
            self._token_renews = False
            if refused.code == NOT_RENEWABLE:
                log.info(
                    "Global does not renew this zone's token (%s); replace it before it expires",
                    refused.detail,
                )
                return math.inf
            log.warning("the token of this zone was not renewed: %s", refused.detail)
            return backoff.failed()
        backoff.succeeded()
        self._token_renews = True
        if target.discovers_replicas:
            await self._keep_replicas(renewed.replicas)
        await self._follow_rotation(renewed)
        if renewed.token == target.newest_token:
            has_news = target.discovers_replicas or renewed.ca_version
            return min(renewed.due_in_s, DISCOVERY_S) if has_news else renewed.due_in_s
        await self._keep_secret(
            RENEWED_TOKEN, target.stored_form(renewed.token), "the zone's token was renewed"
        )
        return 0.0  # retry immediately in case the token could not be stored

    # --- the record of the link -----------------------------------------------------------

    async def _report(self) -> None:
        clock = asyncio.get_running_loop().time
        written_s = 0.0
        while True:
            before = LINK_STATUS.get(self._live.view, self._zone) or LinkStatus(self._zone)
            now = self._status(before)
            is_urgent = urgent(now) != urgent(before) or now.last_error != before.last_error
            if now != before and (is_urgent or clock() - written_s >= REPORT_S):
                if text := newly_held(before, now) or (now.notice != before.notice and now.notice):
                    log.warning("%s", text)
                await self._write_status()
                written_s = clock()
            await asyncio.sleep(CHECK_S)

    def _status(self, before: LinkStatus) -> LinkStatus:
        before = replace(before, token_expires_s=self._token_expires_s, token_renews=self._token_renews)
        if self._session is not None and self._session.is_connected:
            return replace(
                self._session.status(), token_expires_s=self._token_expires_s, token_renews=self._token_renews
            )
        since = before.since if not before.connected and before.since else wall_time()
        return replace(
            before, connected=False, since=since, last_error=self._last_error, lag_events=0, lag_s=0.0
        )

    def _insight(self) -> dict[str, Any]:
        """The document of this zone's own ZoneInsight."""
        key, now = ResourceKey("ZoneInsight", "", self._zone), wall_time()
        stored = self._live.view.get(*key)
        insight = stored.spec if stored is not None else ZoneInsight()
        mine = self._session.subscription() if self._session is not None else None
        if mine is None:
            insight = close_subscriptions(insight, lambda _: True, now)
        elif any(subscription.id == mine.id for subscription in insight.subscriptions):
            insight = update_subscription(insight, mine)
        else:
            insight = open_subscription(insight, mine, now)
        return to_document(Resource(*key, spec=insight))

    async def _write_status(self) -> None:
        """Write the link status and the ZoneInsight. Delete the operator's confirmation once no change is held."""
        view = self._live.view
        status = self._status(LINK_STATUS.get(view, self._zone) or LinkStatus(self._zone))
        operations: list[Operation] = [
            PutOp(LINK_STATUS.document(status, self._zone)),
            PutOp(self._insight()),
        ]
        allowed = CONFIRMATION.key(self._zone)
        is_done = self._session is not None and self._session.is_complete and not status.held
        if is_done and view.get(*allowed) is not None:
            operations.append(DeleteOp(allowed))
        try:
            async with asyncio.timeout(INDEX_WAIT_S):
                await self._resources.write(
                    operations, Origin(actor=ACTOR, cause="the state of the link with Global")
                )
        except (Problem, StoreError, TimeoutError) as error:
            log.debug("the state of the link is not written yet: %s", error)


class ProxyInspection:
    """Serves Global's Envoy admin requests in a zone. Any replica reaches any proxy, so no forwarding is needed."""

    def __init__(self, live: LiveView, queries: ZoneQueryServer) -> None:
        self._live = live
        self._queries = queries
        self._admin = EnvoyAdmin()

    async def inspect(self, key: ResourceKey, aspect: str, query: Mapping[str, str]) -> bytes:
        """Return the response to Global's Envoy admin request or zone query (kds.kuma.zone.proxy_responses.Inspect)."""
        if key.kind.startswith(QUERY_PREFIX):
            return await self._queries.respond(key.kind.removeprefix(QUERY_PREFIX), key.name.encode())
        view = self._live.view
        proxy = view.get(*key)
        if proxy is None:
            raise CannotInspect(
                f"there is no {key.kind} {key.name!r}" + (f" in mesh {key.mesh!r}" if key.mesh else "")
            )
        sent = {name: "" if value == "true" else value for name, value in query.items()}
        try:
            target = target_of(view, proxy)
            async with self._admin.get(view, target, _PATHS[aspect], sent) as response:
                if response.status != 200:
                    raise CannotInspect(f"the proxy's Envoy responds with status {response.status}")
                body, hiding = bytearray(), CredentialFilter()
                async for chunk in response.content.iter_chunked(CHUNK_BYTES):
                    body += hiding.feed(chunk)
                    if len(body) > MESSAGE_BYTES_MAX:  # refused by the caller, who knows the limit
                        break
                return bytes(body + hiding.end())
        except Problem as problem:
            raise CannotInspect(problem.detail or problem.title) from problem
