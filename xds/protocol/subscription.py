"""One resource type on one stream: what the client wants, what it has, and what to send next.

The two are kept apart on purpose. *Wants* are subscriptions (`wildcard`, `names`). *Has* are the
versions the client was sent, or said it has when it reconnected. A resource is sent when it is
wanted and its version is not the one the client has; nothing else decides.

    dirty     names that may need sending: changed, or newly wanted. Checked, then cleared.
    forced    names whose current state must be sent even if the client has it: it subscribed again,
              or their cluster changed and Envoy waits for them.
    in_flight the responses that are not acknowledged yet, usually one. Until then changes gather in
              `dirty`, so a slow client gets the latest state and never the intermediate ones.
    rejected  versions the client rejected. Another version is sent at once, the same one is tried again
              as xds/protocol/rejections.py says.
    exchanged listeners to be removed before they are sent again, because each needs the address of another.
    lacks_secret  whether an update waits for a certificate, so that the client keeps an older version.
    owed      the first response to a wildcard: a new client waits for it even if it is empty.
    suspects  after a rejection that names no resource: groups to be sent one by one, bisected
              until the invalid resource is isolated. The valid ones are acknowledged on the way.
"""

import math
from collections.abc import Callable, Iterable, Mapping, Set
from dataclasses import dataclass, field
from string import hexdigits
from typing import Literal, NamedTuple

from xds.encode import empty_assignment, renamed_assignment
from xds.limits import UNACKNOWLEDGED_MAX, UNACKNOWLEDGED_S
from xds.protocol.blocking import NOTHING_BLOCKED, Blocked
from xds.protocol.rejections import Rejections, rejected_names
from xds.types import CHECKED, CLUSTER, ENDPOINT, FILTER, SECRET, VARIANT_MARK, Encoded

# In `has`: the client rejected a response with it, and may have the version before or that one.
UNKNOWN = "?"
_NONE: frozenset[str] = frozenset()
# "switched": a cluster is the same, except that the checks of unreachable endpoints begin or end.
type Change = Literal["added", "replaced", "switched", "removed"]


def without_variant(version: str) -> str:
    """Return the version of a resource's plain form (see VARIANT_MARK)."""
    plain, _, variant = version.partition(VARIANT_MARK)
    # The variant's hash may be followed by the state of a filter (xds/ecds/stream.py).
    return plain + variant.lstrip(hexdigits)


def change_of(before: str, after: str) -> Change:
    """Classify a version change: "switched" if only the variant differs (see VARIANT_MARK), else "replaced"."""
    return "switched" if without_variant(before) == without_variant(after) else "replaced"


def counterpart(assignment: str) -> str:
    """Return the name that an assignment gets when the checks of unreachable endpoints begin or end."""
    return assignment.removesuffix(CHECKED) if assignment.endswith(CHECKED) else assignment + CHECKED


class ResponseContent(NamedTuple):
    """The content of the next response."""

    upserts: list[Encoded]
    removed: list[str]

    def __bool__(self) -> bool:
        return bool(self.upserts or self.removed)


class InFlight(NamedTuple):
    """A response that awaits its ACK.

    Attributes:
        before: The versions that it replaced, by name.
        answers: The number of responses merged into this one, because the client answered them with one request.
    """

    nonce: str
    upserts: dict[str, str]
    before: dict[str, str]
    removed: tuple[str, ...]
    sent_at: float
    answers: int = 1

    @property
    def added(self) -> Set[str]:
        """The resources that the client did not have in any version."""
        return self.upserts.keys() - self.before.keys()

    def followed_by(self, later: InFlight) -> InFlight:
        """Merge a later response into this one."""
        upserts = {name: version for name, version in self.upserts.items() if name not in later.removed}
        removed = [name for name in self.removed if name not in later.upserts]
        return InFlight(
            later.nonce,
            upserts | later.upserts,
            self.before
            | {name: version for name, version in later.before.items() if name not in self.upserts},
            (*removed, *later.removed),
            later.sent_at,
            self.answers + later.answers,
        )


@dataclass(slots=True)
class Subscription:
    type_url: str
    started: bool = False
    resumed: bool = False
    wildcard: bool = False
    owed: bool = False
    names: set[str] = field(default_factory=set)
    has: dict[str, str] = field(default_factory=dict)
    dirty: set[str] = field(default_factory=set)
    forced: set[str] = field(default_factory=set)
    rejected: Rejections = field(default_factory=Rejections)
    exchanged: frozenset[str] = frozenset()
    lacks_secret: bool = False
    suspects: list[frozenset[str]] = field(default_factory=list)
    in_flight: list[InFlight] = field(default_factory=list)
    # The names that were sent, and of which the client has accepted no version.
    never_accepted: frozenset[str] = _NONE
    # Assignments that the client wants although their counterparts have replaced them.
    replaced: frozenset[str] = _NONE
    # The client has resources from an earlier stream, and did not say which.
    has_unnamed: bool = False
    # Resources that are served in addition to the snapshot (xds/protocol/renamed_certificates.py).
    aliases: Mapping[str, Encoded] | None = None

    # --- what the client wants -----------------------------------------------------------------

    def wants(self, name: str) -> bool:
        return self.wildcard or name in self.names

    def start(self, has: Mapping[str, str]) -> None:
        """Start the subscription with the resource versions that the client presents in its first request."""
        self.started = True
        self.resumed = bool(has)
        self.has = dict(has)
        self.dirty.update(has)

    def subscribe(self, names: Iterable[str]) -> None:
        """The client subscribes to `names`, perhaps again: each is sent, even if the client has it."""
        for name in names:
            self.names.add(name)
            self.forced.add(name)
            self.dirty.add(name)

    def resume(self, names: Iterable[str]) -> None:
        """Like `subscribe`, on a new stream: what the client has in the current version is not sent."""
        for name in names:
            self.names.add(name)
            self.dirty.add(name)
            if name not in self.has:
                self.forced.add(name)

    def subscribe_wildcard(self, known: Iterable[str]) -> None:
        """Subscribe the client to all resources of this type.

        Args:
            known: The names of all existing resources.
        """
        self.wildcard = True
        self.owed = not self.has
        self.dirty.update(known)
        self.dirty.update(self.has)

    def unsubscribe(self, names: Iterable[str]) -> None:
        for name in names:
            self.names.discard(name)
            if self.wildcard:
                # Still covered by the wildcard, or not: the client learns which (xDS protocol,
                # "How the client specifies what resources to return").
                self.forced.add(name)
                self.dirty.add(name)
            else:
                self._forget(name)

    def unsubscribe_wildcard(self) -> None:
        self.wildcard = False
        for name in [name for name in self.has if name not in self.names]:
            self._forget(name)

    def _forget(self, name: str) -> None:
        self.has.pop(name, None)
        self.rejected.drop((name,))
        self.dirty.discard(name)
        self.forced.discard(name)

    def changed(self, names: Iterable[str]) -> None:
        """The resources with these names changed: check them before the next response."""
        self.dirty.update(names)
        if self.replaced:
            self.replaced &= self.names
            self.dirty.update(name for name in self.replaced if counterpart(name) in self.dirty)

    def set_aliases(self, aliases: Mapping[str, Encoded] | None) -> None:
        """Serve these resources although the snapshot lacks their names."""
        self.aliases = aliases
        if aliases:
            self.dirty.update(name for name, alias in aliases.items() if self.has.get(name) != alias.version)

    def follow(self, names: Iterable[str]) -> None:
        """Force unchanged resources to be sent again, such as the endpoints of a changed cluster."""
        for name in names:
            if self.wants(name) or not self.started:
                self.forced.add(name)
                self.dirty.add(name)

    def mark_unconfirmed(self, names: Iterable[str]) -> None:
        """Mark the client's versions of these resources as unknown, whether or not it has presented any."""
        for name in names:
            if name not in self.has:
                self.never_accepted |= {name}
            self.has[name] = UNKNOWN
            self.dirty.add(name)

    def unconfirmed(self) -> set[str]:
        """Return the names for which the client's next stream may present an older version than it has, or none.

        Envoy 1.40 applies the valid resources of a response that it rejects, but does not record their versions.
        """
        names = {name for name, version in self.has.items() if version == UNKNOWN}
        return names.union(*(response.upserts for response in self.in_flight))

    # --- what to send --------------------------------------------------------------------------

    def _known(self, name: str) -> bool:
        """Whether the client is known to have some version of it."""
        return self.has.get(name, UNKNOWN) != UNKNOWN

    def due(self) -> bool:
        """Return whether there may be something to send."""
        return self.owed or bool(self.dirty or self.exchanged)

    def differences(self, resources: Mapping[str, Encoded]) -> dict[str, Change]:
        """Return how each of these resources differs from the client's, by name, including removals."""
        changes: dict[str, Change] = {name: "removed" for name in self.has if name not in resources}
        for name, resource in resources.items():
            if self.wants(name) and self.has.get(name) != resource.version:
                changes[name] = change_of(self.has[name], resource.version) if name in self.has else "added"
        return changes

    def quiet(self) -> bool:
        """Return whether nothing is in flight and nothing waits to be sent."""
        return not self.in_flight and not self.dirty

    def is_outdated(self, resources: Mapping[str, Encoded]) -> bool:
        """Return whether the client is stuck on an older version of any resource.

        It has either rejected the new version, or that version waits for a certificate.
        """
        if self.lacks_secret and self.dirty:
            return True
        return any(entry.kept and name in resources for name, entry in self.rejected.entries.items())

    def has_accepted(self, name: str | None) -> bool:
        """Return whether the client acknowledged some version, and no newer one is in flight."""
        return (
            name is not None
            and self._known(name)
            and not any(name in response.upserts for response in self.in_flight)
        )

    def sendable_at(self) -> float:
        """Return the time from which the next response may be sent; infinity if an ACK has to come first.

        Envoy 1.40 applies each response with clusters at once, but acknowledges none until all clusters are warm: one
        whose name server is silent delays all ACKs by 50 s. So clusters are sent without the ACK after a short time.
        Envoy acknowledges the other types at once.
        """
        if not self.in_flight:
            return -math.inf
        if self.type_url != CLUSTER or len(self.in_flight) >= UNACKNOWLEDGED_MAX:
            return math.inf
        return self.in_flight[-1].sent_at + UNACKNOWLEDGED_S

    def adding(self, resources: Mapping[str, Encoded]) -> set[str]:
        """Return the resources that the client does not have, and that are in flight or wait to be sent."""
        if self.quiet():
            return set()
        names = {name for response in self.in_flight for name in response.added}
        names.update(name for name in self.dirty if not self._known(name) and self.wants(name))
        return {name for name in names if name in resources and name not in self.rejected}

    def next_content(
        self,
        resources: Mapping[str, Encoded],
        removals: bool,
        blocked: Blocked = NOTHING_BLOCKED,
        is_switching: Callable[[str], bool] = lambda name: False,
    ) -> ResponseContent:
        """Return what to send now. Clears the dirty names for which nothing is to be sent.

        Args:
            removals: Whether deleted resources may be removed now; otherwise they stay dirty.
            blocked: Selects the resources that must not be sent yet; they stay dirty.
            is_switching: Returns whether a replaced assignment must stay unchanged, and dirty, for now.
        """
        if self.exchanged:
            return ResponseContent([], sorted(self.exchanged))
        if self.aliases:
            resources = {**self.aliases, **resources}
        while True:
            content = ResponseContent([], [])
            for name in sorted(self.suspects[0] if self.suspects else self.dirty):
                resource = resources.get(name)
                if resource is not None and self.wants(name):
                    self._add_upsert(content, name, resource, blocked)
                elif resource is None and (successor := self._successor(name, resources)) is not None:
                    self.replaced |= {name}
                    if name in self.forced or not is_switching(name):
                        assignment = successor.fallback or renamed_assignment(successor, name)
                        self._add_upsert(content, name, assignment, blocked)
                else:
                    self._add_absent(content, name, removals)
            if content or not self.suspects:
                return content
            self.suspects.pop(0)

    def _successor(self, name: str, resources: Mapping[str, Encoded]) -> Encoded | None:
        """The assignment that has taken the place of a subscribed one, because health checks began or ended."""
        if self.type_url != ENDPOINT or not self.wants(name):
            return None
        return resources.get(counterpart(name))

    def _add_absent(self, content: ResponseContent, name: str, removals: bool) -> None:
        """Handle a name that the client does not want, or that has no resource."""
        if not self.wants(name):
            self._forget(name)
        elif self.type_url in (SECRET, FILTER):
            self._skip(name)
        elif name not in self.has:
            if name in self.forced:
                content.removed.append(name)  # subscribed by name, and does not exist
            else:
                self._skip(name)
        elif removals:
            self._add_removal(content, name)

    def _skip(self, name: str) -> None:
        """Omit a nonexistent resource from the response, instead of reporting it as removed.

        Secrets are never removed. After `removed_resources`, Envoy 1.40 replaces a working cluster or listener by one
        without a certificate. Without a response, it keeps the old one for 15 s, while the certificate may still be
        issued. It drops a secret automatically when nothing refers to it.

        Neither are filters: their removal would fail the requests of a draining chain at once.
        """
        self.dirty.discard(name)
        self.forced.discard(name)
        self.rejected.drop((name,))

    def _add_upsert(self, content: ResponseContent, name: str, resource: Encoded, blocked: Blocked) -> None:
        is_needed = name in self.forced or (
            self.has.get(name) != resource.version and not self.rejected.refuses(name, resource.version)
        )
        if not is_needed:
            self.dirty.discard(name)
        elif blocked is NOTHING_BLOCKED or not blocked(resource):
            content.upserts.append(resource)

    def _add_removal(self, content: ResponseContent, name: str) -> None:
        if self.type_url != ENDPOINT:
            content.removed.append(name)
            return
        # Envoy acknowledges the removal of endpoints and keeps using them.
        empty = empty_assignment(name)
        if self.has.get(name) != empty.version:
            content.upserts.append(empty)
        else:
            self.dirty.discard(name)

    def sent(self, content: ResponseContent, nonce: str, now: float) -> None:
        """Record that a response was sent, and now awaits its ACK."""
        upserts = {resource.name: resource.version for resource in content.upserts}
        before = {name: had for name in upserts if (had := self.has.get(name, UNKNOWN)) != UNKNOWN}
        self.in_flight.append(InFlight(nonce, upserts, before, tuple(content.removed), now))
        self.owed = False
        if self.suspects and not self.exchanged:
            self.suspects.pop(0)
        if len(before) < len(upserts):
            self.never_accepted = self.never_accepted.union(name for name in upserts if name not in self.has)
        self.has.update(upserts)
        for name in content.removed:
            self.has.pop(name, None)
        self.dirty.difference_update(upserts, content.removed)
        self.forced.difference_update(upserts, content.removed)
        if not self.dirty:  # an emptied set keeps its table: 32 KB after 500 names
            self.dirty, self.forced = set(), set(self.forced)
        if self.exchanged:
            self._try_again(self.exchanged)
            self.exchanged = frozenset()

    def acknowledged(self) -> dict[str, str]:
        """Return the versions that the client confirmed to have."""
        versions = {name: version for name, version in self.has.items() if version != UNKNOWN}
        for response in reversed(self.in_flight):
            for name in response.upserts:
                versions.pop(name, None)
            versions.update(response.before)
        return versions

    # --- ACK and NACK --------------------------------------------------------------------------

    def take(self, nonce: str) -> InFlight | None:
        """Return the response that a request with this nonce answers; None if the nonce is stale.

        A state-of-the-world client answers only the last one of several responses. The earlier ones are part of it.
        """
        for position, response in enumerate(self.in_flight):
            if response.nonce == nonce:
                earlier, self.in_flight = self.in_flight[:position], self.in_flight[position + 1 :]
                for previous in reversed(earlier):
                    response = previous.followed_by(response)
                return response
        return None

    def acked(self, response: InFlight) -> None:
        """Record an ACK, which clears the rejections of the response's resources."""
        if self.never_accepted:
            self.never_accepted = self.never_accepted.difference(response.upserts, response.removed) or _NONE
        if self.rejected.entries:
            self.rejected.drop((*response.upserts, *response.removed))

    def nacked(
        self, response: InFlight, message: str, now: float, known: tuple[str, ...] = ()
    ) -> tuple[str, ...]:
        """Record a NACK. Returns the invalid resources if they are already known, or the error message names them.

        Envoy applies the valid resources of a rejected response, but does not count their versions
        as received. So the valid ones are sent again without the invalid one, and until then nothing is
        assumed about what the client has: not even that it still has the previous version.
        """
        invalid = known or rejected_names(response.upserts, message)
        for name in invalid:
            version = response.upserts[name]
            self.rejected.add(name, version, message, now, kept=name in response.before)
        replaced = {name for later in self.in_flight for name in (*later.upserts, *later.removed)}
        # Those that are no longer in `has` were unsubscribed meanwhile.
        current = [name for name in response.upserts if name in self.has and name not in replaced]
        self.has.update(dict.fromkeys(current, UNKNOWN))
        self._retry([name for name in current if name not in invalid], split=not invalid)
        self.exchanged = frozenset(self.rejected.take_exchanged())
        return invalid

    def retry(self, now: float) -> None:
        """Queue the rejected resources whose retry is due, for a separate response."""
        names = self.rejected.take_due(now)
        if names:
            self._try_again(names)

    def _try_again(self, names: Iterable[str]) -> None:
        self.suspects.append(frozenset(names))
        self.dirty.update(names)
        self.forced.update(names)

    def _retry(self, valid: list[str], split: bool) -> None:
        self.dirty.update(valid)
        if split and valid:
            half = (len(valid) + 1) // 2
            for group in (valid[half:], valid[:half]):
                if group:
                    self.suspects.insert(0, frozenset(group))
