"""The resources that Envoy has, as seen in the messages of delta xDS. Without clock and I/O.

The numbers of the fields are those of envoy/service/discovery/v3/discovery.proto. All methods that take a message raise
ValueError if it is not valid protobuf.
"""

from __future__ import annotations

from collections import defaultdict
from typing import Final, NamedTuple

from dp.rpc.wire import Fields, field, text
from mesh.proxies.types import CACHED_EPOCHS

WILDCARD_TYPES: Final = (".Cluster", ".Listener")
# No resource has this version, so that the control plane sends it again, or removes it.
UNKNOWN_VERSION: Final = "unknown"
# With this error, Envoy has applied all resources that it does not name.
_PARTLY_REJECTED: Final = "Error adding/updating"

Resources = dict[str, dict[str, bytes]]
"""Type URL -> name -> an encoded envoy.service.discovery.v3.Resource."""


class _Request(NamedTuple):
    """versions: of what Envoy has, in its first request of a type. error: None for an ACK."""

    type_url: str
    subscribe: list[str]
    unsubscribe: list[str]
    versions: dict[str, str]
    nonce: str
    error: str | None


def _request(message: bytes) -> _Request:
    found = Fields(message)
    versions = {entry.text(1): entry.text(2) for entry in map(Fields, found.all(5))}
    error = next((Fields(status).text(2) for status in found.all(7)), None)
    return _Request(found.text(2), found.texts(3), found.texts(4), versions, found.text(6), error)


def name_of(resource: bytes) -> str:
    """The name in an encoded Resource."""
    return Fields(resource).text(3)


def epoch_note(resources: Resources) -> bytes:
    """What to append to the first request of a new Envoy: the restore epochs in the versions of these clusters, as
    metadata of its node. A control plane of another epoch then lets it start from the cache (docs/adr/0070)."""
    clusters = (
        each for url, found in resources.items() if url.endswith(".Cluster") for each in found.values()
    )
    epochs = " ".join(sorted({Fields(each).text(1).partition("@")[2] for each in clusters} - {""}))
    return field(1, field(3, field(1, text(1, CACHED_EPOCHS), field(2, text(3, epochs))))) if epochs else b""


class Mirror:
    """Follows one stream between Envoy and a control plane, and changes `resources` to what Envoy accepts.

    changes: how many it has made.
    """

    def __init__(self, resources: Resources) -> None:
        self.changes = 0
        self._resources = resources
        # (type URL, nonce) -> name -> resource, None if it is removed
        self._unanswered: dict[tuple[str, str], dict[str, bytes | None]] = {}
        self._in_use: defaultdict[str, set[str]] = defaultdict(set)
        self._known_types: set[str] = set()

    def request(self, message: bytes) -> bytes:
        """Take a message of Envoy; returns what the control plane gets. That differs if Envoy has resources that are
        missing here, because a runner was killed before it saved them: they are asked for again."""
        asked = _request(message)
        have, in_use = self._resources.setdefault(asked.type_url, {}), self._in_use[asked.type_url]
        changes = self._unanswered.pop((asked.type_url, asked.nonce), {})
        if asked.error is not None:
            is_partial = asked.error.startswith(_PARTLY_REJECTED)
            changes = {
                name: changes[name] for name in changes if is_partial and f" {name}: " not in asked.error
            }
        in_use.update(asked.subscribe, asked.versions)
        for name, resource in (changes | dict.fromkeys(asked.unsubscribe)).items():
            self.changes += have.get(name) != resource
            if resource is None:
                have.pop(name, None)
                in_use.discard(name)
            else:
                have[name] = resource
                in_use.add(name)
        if asked.versions:
            self._known_types.add(asked.type_url)
            self.changes += len(have.keys() - in_use)  # for `prune`
        # Of two entries of a map with the same key, the later one counts.
        return message + b"".join(
            field(5, text(1, name), text(2, UNKNOWN_VERSION))
            for name, version in asked.versions.items()
            if Fields(have.get(name, b"")).text(1) != version
        )

    def response(self, message: bytes) -> None:
        """Take a message of the control plane. It counts when Envoy has answered it."""
        found = Fields(message)
        type_url = found.text(4)
        sent = {name_of(each): each for each in found.all(2)}
        self._unanswered[type_url, found.text(5)] = dict.fromkeys(found.texts(6)) | sent
        self._in_use[type_url].update(sent)
        self._known_types.add(type_url)

    def prune(self) -> None:
        """Drop what only a former Envoy had. Not before this one is initialized: until then, it may need them."""
        for type_url in self._known_types & self._resources.keys():
            for name in self._resources[type_url].keys() - self._in_use[type_url]:
                del self._resources[type_url][name]


class Replay:
    """Answers one stream of Envoy in place of a control plane. It never replaces or removes what Envoy has."""

    def __init__(self, resources: Resources) -> None:
        self._resources = resources
        self._started: set[str] = set()

    def answer(self, message: bytes) -> bytes | None:
        """The response to a request; None if it needs none."""
        asked = _request(message)
        have = self._resources.get(asked.type_url, {})
        is_wildcard = asked.type_url.endswith(WILDCARD_TYPES) and asked.type_url not in self._started
        self._started.add(asked.type_url)
        names = [name for name in (have if is_wildcard else asked.subscribe) if name not in asked.versions]
        found = [field(2, have[name]) for name in names if name in have]
        if not asked.type_url.endswith(".Secret"):  # Envoy must wait for a certificate, but for nothing else
            found += [text(6, name) for name in names if name not in have]
        if not found and not is_wildcard:
            return None
        return b"".join((*found, text(4, asked.type_url), text(5, "cache")))
