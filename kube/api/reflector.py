"""Lists the objects of one scope, and then follows their changes.

A watch is continued from its last `resourceVersion`, which bookmarks keep recent, only if it has ended by its own
timeout. After anything else the scope is listed again: the API server may have been restored in between, and it
responds to a watch from a version that it has not reached with silence.

Nothing may be deleted because it could not be seen, so the caller must know when a list is complete, and why a watch
has failed. The `watch` of lightkube and of kubernetes-asyncio tell neither, and decode every field of every pod. kopf
has such a loop, but only as part of its own controller framework.
"""

import asyncio
import logging
import random
import sys
from contextlib import aclosing
from typing import Any

import msgspec

from kube.api.cache import Cause, Failure, Objects
from kube.api.client import Api, ApiFailure, failure_in, path_of, selectors
from kube.api.objects import Ref
from mesh.tasks.backoff import Backoff
from mesh.tasks.concurrency import race

log = logging.getLogger(__name__)

WATCH_S_MIN, WATCH_S_MAX = 240, 360
# How much later than its timeout a watch may end, before the API server counts as silent.
WATCH_GRACE_S = 15.0
PAUSE_S_MIN, PAUSE_S_MAX = 0.2, 4.0
# A watch that has lasted this long ends the back-off.
STABLE_S = 10.0
ABSENT_PAUSE_S = 10.0
_CAUSES: dict[int, Cause] = {401: "forbidden", 403: "forbidden", 404: "absent"}
_EXPIRED = 410


class _Identity(msgspec.Struct, rename="camel"):
    name: str = ""
    namespace: str = ""
    uid: str = ""
    resource_version: str = ""


class _Envelope(msgspec.Struct):
    metadata: _Identity


class _Event(msgspec.Struct):
    type: str
    object: msgspec.Raw


_decode_event = msgspec.json.Decoder(_Event).decode
_decode_envelope = msgspec.json.Decoder(_Envelope).decode


class Unreadable(Exception):
    """Raised when a watched Kubernetes object cannot be decoded into the type that its watch declares."""


def revision_of(resource_version: str) -> int:
    """Return a `resourceVersion` as a number that grows with each write; 0 if it is not numeric."""
    return int(resource_version) if resource_version.isdecimal() else 0


class Reflector[T]:
    """Lists and watches one namespace, or all, to keep a cache current while `run` runs.

    Attributes:
        path, query: The URL path and the selectors of its list request.
        version: The `resourceVersion` that it has reached; "" while it has no watch.
    """

    def __init__(self, api: Api, objects: Objects[T], scope: str) -> None:
        watch = objects.watch
        self.objects, self.scope = objects, scope
        self.path, self.query = path_of(watch.kind, scope), selectors(watch.labels, watch.fields)
        self.version = ""
        self._api = api
        self._decode = msgspec.json.Decoder(watch.type).decode
        self._interruption: asyncio.Future[Failure] | None = None

    def interrupt(self, failure: Failure) -> None:
        """Give up the present watch, which cannot be trusted, and list again."""
        if self.version and self._interruption is not None and not self._interruption.done():
            self._interruption.set_result(failure)

    async def run(self) -> None:
        """List and watch until cancelled, with a back-off after each failure."""
        loop, backoff = asyncio.get_running_loop(), Backoff(PAUSE_S_MIN, PAUSE_S_MAX)
        while True:
            began, self._interruption = loop.time(), loop.create_future()
            try:
                failure = await race(self._follow(), self._interruption)
            except ApiFailure as error:
                cause = _CAUSES.get(error.code, "unreachable")
                failure = None if error.code == _EXPIRED else Failure(cause, str(error))
            if self.version and loop.time() - began >= STABLE_S:
                backoff.succeeded()
            self.version = ""
            if failure is not None:
                self.objects.set_problem(self.scope, failure)
            is_absent = failure is not None and failure.cause == "absent"
            await asyncio.sleep((ABSENT_PAUSE_S if is_absent else backoff.failed()) * random.uniform(0.5, 1))

    async def _follow(self) -> Failure | None:
        """List the objects, then watch them, renewing the watch request each time that it reaches its timeout.

        Returns None if the API server closes a watch early, and a Failure if a watch outlasts its timeout.
        """
        loop = asyncio.get_running_loop()
        await self._list()
        while True:
            began, timeout_s = loop.time(), random.randint(WATCH_S_MIN, WATCH_S_MAX)
            try:
                async with asyncio.timeout(timeout_s + WATCH_GRACE_S):
                    await self._watch(timeout_s)
            except TimeoutError:
                return Failure("unreachable", "a watch did not end at its timeout")
            if loop.time() - began < timeout_s - min(WATCH_GRACE_S, timeout_s / 2):
                return None

    async def _list(self) -> None:
        listed: dict[Ref, tuple[str, T]] = {}
        unreadable: dict[Ref, str] = {}
        version = ""
        async for page in self._api.pages(self.path, self.query):
            version = page.metadata.version
            for raw in page.items or ():
                identity = _identity_of(raw)
                ref = _ref_of(identity)
                try:
                    if (kept := self._read(raw)) is not None:
                        known = self.objects.get(*ref)
                        listed[ref] = identity.uid, known if known is not None and known == kept else kept
                except Unreadable as error:
                    unreadable[ref] = str(error)
        self.version = version
        self.objects.replace(self.scope, listed, unreadable)

    async def _watch(self, timeout_s: int) -> None:
        query = {"resourceVersion": self.version, "allowWatchBookmarks": "true", "timeoutSeconds": timeout_s}
        async with aclosing(self._api.lines(self.path, self.query | query)) as chunks:
            async for lines in chunks:
                self.objects.set_problem(self.scope, None)
                for line in lines:
                    self._apply(line)

    def _apply(self, line: bytes) -> None:
        try:
            event = _decode_event(line)
        except (msgspec.DecodeError, RecursionError) as error:
            raise ApiFailure(0, f"invalid event in a watch: {error}") from error
        if event.type == "ERROR":
            raise failure_in(event.object)
        identity = _identity_of(event.object)
        self.version = identity.resource_version
        if event.type == "BOOKMARK":
            return
        ref = _ref_of(identity)
        try:
            self.objects.put(ref, identity.uid, None if event.type == "DELETED" else self._read(event.object))
        except Unreadable as error:
            self.objects.put_unreadable(ref, str(error))

    def _read(self, raw: msgspec.Raw) -> T | None:
        """Decode an object, and reduce it with the watch's `keep` function. Raises Unreadable."""
        watch = self.objects.watch
        try:
            decoded: Any = self._decode(raw)
            if isinstance(decoded, dict):  # the items of a list of a built-in kind do not name it
                decoded |= {"apiVersion": watch.kind.api_version, "kind": watch.kind.kind}
            kept: T | None = decoded if watch.keep is None else watch.keep(decoded)
            self.objects.index_entries(kept)
        except (msgspec.DecodeError, RecursionError) as error:
            raise Unreadable(str(error)) from error
        except Exception as error:  # one object must not stop its kind
            log.exception("cannot read an object of %s", watch.kind.full_name)
            raise Unreadable("internal error; see the log of the control plane") from error
        return kept


def _identity_of(raw: msgspec.Raw) -> _Identity:
    try:
        return _decode_envelope(raw).metadata
    except (msgspec.DecodeError, RecursionError) as error:
        raise ApiFailure(0, f"invalid metadata of an object: {error}") from error


def _ref_of(identity: _Identity) -> Ref:
    return Ref(sys.intern(identity.namespace), identity.name)
