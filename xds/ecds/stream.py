"""The listeners, filters and routes of one stream with filter discovery. Pure.

A connection is authorized once, when it begins. So a filter chain must be replaced when its clients lose access, and
only then. That depends on what the proxy had before, which the proxy itself remembers: the version of a resource that
decides on access is

    HASH~GENERATION~ACCESS

and Envoy presents it to whichever replica it connects to. The generation changes when access is taken away. Once the
proxy has accepted that resource, the generation goes into its chain's metadata, and Envoy drains the former chain.
A secret with CAs is such a resource for the chains that verify their clients by it.

If the proxy's runner can single out the denied clients (mesh/proxies/reauthorization.py), the generation stays, and
the version is HASH~GENERATION~DENIAL~ACCESS until the runner has closed their connections. If it reports that it
cannot, or reports nothing in time, the generation changes after all. The version of the listener with the request is
HASH.REQUEST.SECONDS, so that the wait continues on the next stream.
"""

import math
import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import NamedTuple

from mesh.naming import CA_SECRETS
from mesh.proxies import reauthorization
from mesh.proxies.capabilities import Capabilities
from mesh.proxies.listener_parts import prefix_of
from xds.ecds.access import from_token, is_revoked
from xds.ecds.conditions import ALWAYS, Condition, all_of
from xds.ecds.reauthorization import (
    can_reauthorize,
    can_reauthorize_trust,
    request_listener,
    rule_of,
    trust_rule,
)
from xds.ecds.split import METADATA
from xds.ecds.trust import ca_secrets_of, with_trust_generations
from xds.encode import as_variant, encode, version_of, with_version
from xds.proto import msg_of_url
from xds.types import FILTER, LISTENER, ROUTE, SECRET, Access, Delta, Encoded, Snapshot, SplitListener

AUTHORIZING = (FILTER, ROUTE, SECRET)
"""The resource types that can affect which clients are admitted."""

_MARK = "~"
_GENERATION_CHARS = 16
_REQUEST_VERSION = re.compile(r"[^.]*\.([^.]+)\.([0-9]{1,3})")
# While its runner is away, an Envoy has a series of short streams (dp/cache/bootstrap.py).
_WAIT_STEP_S = 1
_NOTHING: Mapping[str, Encoded] = {}


def split_for(listener: Encoded | None, capabilities: Capabilities) -> SplitListener | None:
    """Return the parts of a listener; None if a proxy with these capabilities gets it whole."""
    split = None if listener is None else listener.split
    if split is None:
        return None
    is_split = capabilities.discovers_http_filters if split.has_http else capabilities.discovers_filters
    return split if is_split else None


class _Grant(NamedTuple):
    """An upper bound on the clients that may have opened connections during one generation of a resource.

    Attributes:
        denial: Set while clients outside of `access` may still be connected. It changes with each further denial.
        domains: The `Trust.by_domain` of a secret, if that is known.
    """

    generation: str
    access: Access
    denial: str = ""
    domains: tuple[tuple[str, Access], ...] = ()

    def drained(self, access: Access) -> _Grant:
        return self._replace(generation=version_of((self.generation + access.token).encode()), denial="")

    def denying(self, access: Access, salt: str) -> _Grant:
        change = salt + self.denial + self.access.token + access.token
        return self._replace(denial=version_of(change.encode()))


class _Denial(NamedTuple):
    """A denial that Envoy applies to new connections, and that its runner has yet to apply to open ones."""

    id: str
    chain: str
    rule: Condition


def has_generation(resource: Encoded) -> bool:
    """Return whether a resource's version has a generation, which means that the resource authorizes clients."""
    return _MARK in resource.version


def has_trust_generations(listeners: Iterable[str]) -> bool:
    """Return whether any of these listener versions shows a drain caused by the removal of a CA."""
    return any(_MARK in version for version in listeners)


def without_denials(version: str) -> str:
    """Return a version without its generation and pending denial, which only tell how open connections are closed."""
    content, *state = version.split(_MARK, 3)
    return _MARK.join((content, state[-1])) if len(state) > 1 else version


def _generation_in(version: str) -> str:
    return version.partition(_MARK)[2].partition(_MARK)[0][:_GENERATION_CHARS]


def _denial_in(version: str) -> str:
    parts = version.split(_MARK, 3)
    return parts[2][:_GENERATION_CHARS] if len(parts) == 4 else ""


class FilterDiscovery:
    """Translates a proxy's snapshot into the resources that its stream sends.

    Args:
        opened_at: When the stream began, in seconds on any clock.

    Attributes:
        snapshot: The result.
    """

    def __init__(self, capabilities: Capabilities, opened_at: float) -> None:
        self.snapshot: Snapshot = {}
        self._capabilities = capabilities
        self._whole: Snapshot | None = None
        self._served: dict[str, dict[str, Encoded]] = {LISTENER: {}, FILTER: {}, ROUTE: {}, SECRET: {}}
        self._changed: list[tuple[str, str]] = []
        # By the name of the listener, and by the names of its route configurations.
        self._splits: dict[str, SplitListener] = {}
        self._route_owners: dict[str, SplitListener] = {}
        # The listeners whose parts are not named after them, by the prefix of those names.
        self._by_prefix: dict[str, str] = {}
        # By the name of the filter, route configuration or secret.
        self._presented: dict[str, str] = {}
        self._sent: dict[str, _Grant] = {}
        self._accepted_generations: dict[str, str] = {}
        # The accepted generations of the secrets that have lost a CA.
        self._trust_generations: dict[str, str] = {}
        # By the name of the resource: the denials in the versions that were sent last, and in the accepted ones.
        self._sent_denials: dict[str, _Denial] = {}
        self._denials: dict[str, _Denial] = {}
        self._request_id = ""
        # A denial that is lifted and repeated needs a new ID, or the former result would count for newer connections.
        self._denial_salt = str(opened_at)
        # For the requests that the proxy has from an earlier stream: the seconds that their result was awaited.
        self._waited_s: dict[str, int] = {}
        # None: the wait for the current request begins with the next event.
        self._result_due_at: float | None = math.inf

    # --- events ----------------------------------------------------------------------------------

    def follow(self, snapshot: Snapshot, deltas: Sequence[Delta]) -> None:
        """Update the served resources from a new snapshot and its deltas since the previous one."""
        is_first = self._whole is None
        self._whole = snapshot
        self.snapshot = {**snapshot, **self._served}
        # Most changes are of endpoints or clusters.
        if not is_first and not any(delta.type_url in self._served for delta in deltas):
            return
        updates = {SECRET: self._update_secret, LISTENER: self._update_listener, ROUTE: self._update_routes}
        for type_url, update in updates.items():
            for name in snapshot.get(type_url, ()) if is_first else _names_in(deltas, type_url):
                update(name)

    def present(self, type_url: str, versions: Mapping[str, str]) -> None:
        """Record the versions of the filters, routes or secrets that the proxy has from an earlier stream."""
        if type_url == SECRET:
            self._present_secrets(versions)
            return
        self._presented |= versions
        for name, split in list(self._splits.items()):
            if split.access:
                self._update_listener(name)

    def present_listeners(self, versions: Mapping[str, str]) -> None:
        """Record the versions of the listeners that the proxy has from an earlier stream."""
        if found := _REQUEST_VERSION.match(versions.get(reauthorization.LISTENER, "")):
            self._waited_s[found[1]] = int(found[2])
            if found[1] == self._request_id:
                self._result_due_at = None
                self._update_request()

    def sent(self, resources: Iterable[Encoded]) -> None:
        """Record that the current versions of these resources were sent, so connections may begin under them."""
        for resource in filter(has_generation, resources):
            name, trust = resource.name, resource.trust
            access = self._splits[self._listener_of(name)].access[name] if trust is None else trust.revocable
            self._record_sent(resource, resource.version, access)

    def accepted(self, type_url: str, versions: Mapping[str, str]) -> None:
        """Record that the proxy has applied these filters, routes or secrets.

        Only now may a chain be replaced: earlier, a denied client could get into the new one under the former rules.
        """
        if self._sent_denials or self._denials:
            self._accept_denials(versions)
        if type_url == SECRET:
            self._accept_secrets(versions)
            return
        listeners = set()
        for name, version in versions.items():
            generation = _generation_in(version)
            if name in self._sent and generation != self._accepted_generations.get(name, ""):
                self._accepted_generations[name] = generation
                listeners.add(self._listener_of(name))
        for name in sorted(listeners):
            self._update_listener(name)

    def unsubscribed(self, names: Iterable[str]) -> None:
        """Forget the state of resources that the proxy has unsubscribed from, because their last chain is gone."""
        for name in names:
            self._presented.pop(name, None)
            if not any(name in self._served[type_url] for type_url in AUTHORIZING):
                self._sent.pop(name, None)
                self._accepted_generations.pop(name, None)
                self._trust_generations.pop(name, None)
                self._sent_denials.pop(name, None)
                if self._denials.pop(name, None):
                    self._update_request()

    def reauthorized(self, request_id: str, unenforced: Collection[str]) -> None:
        """Record a runner's result, and drain the chains that still have denied connections.

        The result of an earlier request is ignored, because more clients have been denied since.
        """
        if request_id != self._request_id:
            return
        self._denial_salt = version_of((self._denial_salt + request_id).encode())
        denials, self._denials = self._denials, {}
        for name, denial in denials.items():
            grant = self._sent[name]
            if denial.chain in unenforced:
                self._sent[name] = grant.drained(grant.access)
            elif grant.denial == denial.id:
                self._sent[name] = grant._replace(denial="")
            if not self._sent[name].denial:
                self._sent_denials.pop(name, None)
            if name in self._served[SECRET]:
                self._update_secret(name)
            else:
                self._update_listener(self._listener_of(name))
        self._update_request()

    def tick(self, now: float) -> None:
        """Drain the chains with denials if the runner's result is overdue."""
        request, timeout_s = self._request_id, reauthorization.RESULT_TIMEOUT_S
        # Only a wait that has lost a stream is counted in steps, because each step is a response.
        is_resumed = request in self._waited_s
        if self._result_due_at is None:
            self._result_due_at = now + (_WAIT_STEP_S if is_resumed else timeout_s)
        elif now < self._result_due_at:
            return
        elif is_resumed and self._waited_s[request] + _WAIT_STEP_S < timeout_s:
            self._waited_s[request] += _WAIT_STEP_S
            self._result_due_at = now + _WAIT_STEP_S
            self._update_request()
        else:
            self.reauthorized(request, {denial.chain for denial in self._denials.values()})

    def deadline(self) -> float:
        """Return the time at which to call `tick`; infinity if no result is awaited."""
        return 0.0 if self._result_due_at is None else self._result_due_at

    def take_changes(self) -> list[tuple[str, str]]:
        """Return the type URL and name of each resource that has changed since the last call."""
        changed, self._changed = self._changed, []
        return changed

    # --- resources -------------------------------------------------------------------------------

    def _listener_of(self, part: str) -> str:
        prefix = prefix_of(part)
        return self._by_prefix.get(prefix, prefix)

    def _original(self, type_url: str, name: str) -> Encoded | None:
        assert self._whole is not None
        return self._whole.get(type_url, _NOTHING).get(name)

    def _serve(self, type_url: str, name: str, resource: Encoded | None) -> None:
        before = self._served[type_url].pop(name, None)
        if resource is not None:
            self._served[type_url][name] = resource
        if (before and before.version) != (resource and resource.version):
            self._changed.append((type_url, name))

    def _update_listener(self, name: str) -> None:
        whole = self._original(LISTENER, name)
        split = split_for(whole, self._capabilities)
        self._release(name, split)
        if split is None:
            self._serve(LISTENER, name, whole and self._with_trust(whole))
            return
        if prefix := split.options.prefix:
            # After a change of the proxy's address, the new listener may come before the removal of the former one.
            self._release(self._by_prefix.get(prefix, name), split)
            self._by_prefix[prefix] = name
        self._splits[name] = split
        for part, resource in split.filters.items():
            access = split.access.get(part)
            self._serve(
                FILTER, part, resource if access is None else self._with_grant(FILTER, resource, access)
            )
        for part in split.route_names:
            self._route_owners[part] = split
            self._update_routes(part)
        self._serve(LISTENER, name, self._with_trust(self._with_generations(split)))

    def _release(self, listener: str, after: SplitListener | None) -> None:
        """Forget a listener's split, and stop serving those of its parts that its successor lacks."""
        before = self._splits.pop(listener, None)
        if before is None:
            return
        self._by_prefix.pop(before.options.prefix, None)
        for part in before.filters:
            if after is None or part not in after.filters:
                self._serve(FILTER, part, None)
        for part in before.route_names - (after.route_names if after is not None else set()):
            self._route_owners.pop(part, None)
            self._update_routes(part)

    def _update_routes(self, name: str) -> None:
        routes = self._original(ROUTE, name)
        if (owner := self._route_owners.get(name)) is not None:
            routes = owner.routes.get(name, routes)
            if routes is not None and name in owner.route_suffixes:
                routes = _with_suffix(routes, owner)
            if routes is not None and name in owner.access:
                routes = self._with_grant(ROUTE, routes, owner.access[name])
        self._serve(ROUTE, name, routes)

    def _with_grant(self, type_url: str, resource: Encoded, access: Access) -> Encoded:
        name = resource.name
        # While a restored control plane withholds a resource, the proxy's version may still become the current one.
        if (version := self._presented.get(name)) is not None:
            self._record_presented(resource, version, access)
        grant = self._sent.get(name, _Grant("", access))
        admitted = access if resource.trust is None else resource.trust.admitted
        if name in self._sent and is_revoked(grant.access, admitted):
            is_selective = self._can_reauthorize(resource, grant, access)
            grant = grant.denying(admitted, self._denial_salt) if is_selective else grant.drained(admitted)
        state = (grant.generation, grant.denial) if grant.denial else (grant.generation,)
        return with_version(type_url, resource, _MARK.join((resource.version, *state, access.token)))

    def _record_presented(self, resource: Encoded, version: str, access: Access) -> None:
        name, token = resource.name, version.rpartition(_MARK)[2]
        self._accepted_generations[name] = _generation_in(version)
        # The token of a large condition is only a digest, which we can resolve while it is the current one.
        if token == access.token:
            self._record_sent(resource, version, access)
            self._accept_denials({name: version})
        else:
            self._sent[name] = _Grant(_generation_in(version), from_token(token), _denial_in(version))

    def _record_sent(self, resource: Encoded, version: str, access: Access) -> None:
        name, trust, denial = resource.name, resource.trust, _denial_in(version)
        self._presented.pop(name, None)
        self._sent[name] = _Grant(_generation_in(version), access, denial, trust.by_domain if trust else ())
        if not denial:
            self._sent_denials.pop(name, None)
        elif trust is not None:
            self._sent_denials[name] = _Denial(denial, reauthorization.ALL_CHAINS, trust_rule(trust))
        else:
            self._sent_denials[name] = _Denial(denial, self._logged_chain(name) or name, rule_of(access))

    def _with_generations(self, split: SplitListener) -> Encoded:
        accepted = self._accepted_generations
        if not any(map(accepted.get, split.access)):
            return split.listener
        listener = msg_of_url(LISTENER).FromString(split.listener.body)
        for chain, authorizers in zip(listener.filter_chains, split.authorizers, strict=True):
            generations = [accepted.get(name, "") for name in authorizers]
            if any(generations):
                chain.metadata.filter_metadata[METADATA]["generation"] = ",".join(generations)
        return encode(LISTENER, split.listener.name, listener)

    def parts_of(self, listener: str) -> list[tuple[str, str]]:
        """Return the type URL and name of each resource that was split from a listener."""
        split = self._splits.get(listener)
        if split is None:
            return []
        return [*((FILTER, name) for name in split.filters), *((ROUTE, name) for name in split.routes)]

    # --- denials that the runner enforces --------------------------------------------------------

    def _logged_chain(self, part: str) -> str:
        """Return the name of a part's filter chain in the connection log; "" if the chain has no such log."""
        split = self._splits.get(self._listener_of(part))
        return split.logged_chains.get(part, "") if split else ""

    def _can_reauthorize(self, resource: Encoded, before: _Grant, access: Access) -> bool:
        if resource.trust is None:
            return bool(self._logged_chain(resource.name)) and can_reauthorize(before.access, access)
        if not self._capabilities.reauthorizes:
            return False
        # The runner does not see the connections of other listeners, such as that for metrics.
        return can_reauthorize_trust(before.domains, resource.trust) and all(
            name in self._splits and self._splits[name].logged_chains
            for name, listener in self._served[LISTENER].items()
            if resource.name in ca_secrets_of(listener)
        )

    def _accept_denials(self, versions: Mapping[str, str]) -> None:
        """Ask the runner to enforce these denials. Earlier, it would miss the clients that Envoy still admits."""
        before = dict(self._denials)
        for name in versions:
            self._denials.pop(name, None)
            if name in self._sent_denials:
                self._denials[name] = self._sent_denials[name]
        if self._denials != before:
            self._update_request()

    def _update_request(self) -> None:
        if not self._denials:
            self._waited_s.pop(self._request_id, None)
            self._request_id, self._result_due_at = "", math.inf
            self._serve(LISTENER, reauthorization.LISTENER, None)
            return
        denials = sorted(self._denials.items())
        request_id = version_of("".join(name + denial.id for name, denial in denials).encode())
        if request_id != self._request_id:
            self._request_id, self._result_due_at = request_id, None
        rules: dict[str, Condition] = {}
        for _, denial in denials:
            rules[denial.chain] = all_of([rules.get(denial.chain, ALWAYS), denial.rule])
        listener = request_listener({"id": request_id, "rules": rules})
        version = f"{listener.version}.{request_id}.{self._waited_s.get(request_id, 0)}"
        self._serve(LISTENER, reauthorization.LISTENER, with_version(LISTENER, listener, version))

    # --- trusted CAs -----------------------------------------------------------------------------

    def _present_secrets(self, versions: Mapping[str, str]) -> None:
        for name, version in versions.items():
            if name.startswith(CA_SECRETS) and _MARK in version:
                self._presented[name] = version
        for name in list(self._served[SECRET]):
            self._update_secret(name)
        # A CA may not be in the snapshot until the certificate is issued, but its listeners must not change meanwhile.
        self._accept_secrets(versions)

    def _accept_secrets(self, versions: Mapping[str, str]) -> None:
        before = dict(self._trust_generations)
        for name, version in versions.items():
            if generation := _generation_in(version):
                self._trust_generations[name] = generation
        if self._trust_generations != before:
            for name, listener in list(self._served[LISTENER].items()):
                if self._trust_generations_of(listener):
                    self._update_listener(name)

    def _update_secret(self, name: str) -> None:
        secret = self._original(SECRET, name)
        if secret is not None and secret.trust is not None:
            secret = self._with_grant(SECRET, secret, secret.trust.revocable)._replace(trust=secret.trust)
        self._serve(SECRET, name, secret)

    def _trust_generations_of(self, listener: Encoded) -> dict[str, str]:
        known = self._trust_generations
        return {name: known[name] for name in ca_secrets_of(listener) if name in known}

    def _with_trust(self, listener: Encoded) -> Encoded:
        generations = self._trust_generations_of(listener) if self._trust_generations else None
        if not generations:
            return listener
        version = listener.version + _MARK + version_of(",".join(generations.values()).encode())
        served = self._served[LISTENER].get(listener.name)
        # Most updates change only the parts of a listener.
        if served is not None and served.version == version:
            return served
        return with_version(LISTENER, with_trust_generations(listener, generations), version)


def _names_in(deltas: Sequence[Delta], type_url: str) -> list[str]:
    names: list[str] = []
    for delta in deltas:
        if delta.type_url == type_url:
            names += [resource.name for resource in delta.upserts]
            names += delta.removed
    return names


def _with_suffix(routes: Encoded, owner: SplitListener) -> Encoded:
    """Return a route configuration with the fields that its split listener adds to it.

    Protobuf merges concatenated messages. The result is cached in the listener, so that its proxies share it.
    """
    version, completed = owner.completed_routes.get(routes.name, ("", routes))
    if version != routes.version:
        completed = encode(ROUTE, routes.name, routes.body + owner.route_suffixes[routes.name])
        plain = owner.plain.split if owner.plain is not None else None
        if plain is not None and routes.name in plain.route_suffixes:
            plain_routes = _with_suffix(plain.routes.get(routes.name, routes), plain)
            completed = as_variant(ROUTE, completed, plain_routes)
        owner.completed_routes[routes.name] = routes.version, completed
    return completed
