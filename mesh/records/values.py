"""The values of the records about the cluster and its proxies."""

from __future__ import annotations

import hashlib
from dataclasses import replace
from functools import lru_cache

import msgspec

from mesh.documents.codec import encode_value
from mesh.reader import Reader
from mesh.resource import Resource, ResourceKey

GENERATORS = "generators"
"""The reporter of failures of generated resources: whichever worker runs the generators."""


class ChargedPolicies(msgspec.Struct, frozen=True):
    """The policies that count towards the budget of one owner. Some may have been deleted since."""

    keys: tuple[ResourceKey, ...] = ()


class Epoch(msgspec.Struct, frozen=True):
    """id: "" until the record is written. confirmed: the tokens of the held changes that an operator confirmed."""

    id: str = ""
    confirmed: tuple[str, ...] = ()


class Lineage(msgspec.Struct, frozen=True):
    """The periods of leadership since the last restore, and the key that signs watermarks (kds/watermarks.py).

    Attributes:
        id: A public, random name of the key.
        term: The random ID of the current period, which began when this record was written.
        former: The first log index and the ID of the latest earlier periods, oldest first.
    """

    id: str
    key: str
    term: int
    former: tuple[tuple[int, int], ...] = ()


class Called(msgspec.Struct, frozen=True):
    """What a workload has called (mesh/records/loading.py).

    caller: the fields of its Caller. destinations: by KIND/NAME, a time at which it was called, in Unix seconds; later
    calls only renew it from time to time. is_observed: reports of traffic have contributed, not only on-demand
    requests.
    """

    caller: tuple[str, ...]
    destinations: dict[str, int] = {}
    is_observed: bool = False


class JoinTokenUses(msgspec.Struct, frozen=True, omit_defaults=True):
    """How often a join token was used. Times are Unix seconds.

    Attributes:
        limit: The number of uses that it allows. Earlier builds recorded neither this nor the fields after it.
    """

    expires_s: float
    count: int
    limit: int = 0
    mesh: str = ""
    name_prefix: str = ""
    issued_s: float = 0.0


class JoinedName(msgspec.Struct, frozen=True):
    """The machine that has the name of a proxy.

    expires_s, join: when its join token expires, and the id of that token. secret: the SHA-256 of what only the machine
    knows. id, issued_s: `jti` and `iat` of its own token. services: those of its Dataplane, sorted; None until it has
    registered one. is_pending: whether a replica has used the token, but has not been made a member yet.
    """

    expires_s: float
    join: str
    secret: str
    id: str
    issued_s: int
    services: list[str] | None = None
    is_pending: bool = False


class JoiningReplica(msgspec.Struct, frozen=True):
    """A replica that was admitted with a join token, and does not have its final role yet.

    Attributes:
        secret: The SHA-256 of a value that only this replica knows.
        admitted_s: The time of its last request, in Unix seconds.
        is_voter: Whether it is to become a voter.
        replaces: The voter whose place it takes; "" for one that turns out to be lost, if any.
        has_cluster_secret: Whether it has joined with the cluster secret, and so can do that again by itself.
    """

    secret: str
    admitted_s: int
    is_voter: bool
    replaces: str = ""
    has_cluster_secret: bool = False


class ServiceAccountKeys(msgspec.Struct, frozen=True):
    """What verifies the tokens of pods. keys: public JSON web keys by their id. audiences: of the API server."""

    keys: dict[str, str]
    audiences: tuple[str, ...]


class Failure(msgspec.Struct, frozen=True, omit_defaults=True, rename="camel"):
    """What is wrong with one version of a resource.

    error: what the derivation did. effect: what proxies get instead, as the end of a sentence.
    version, digest: of the resource; the digest, only if the control plane writes its status.
    quarantined: derivations do not read it, but `substitute` (a stored value, "" for none) under `substitute_name`.
    reporter: unless it is quarantined, the worker that deletes the record when the failure has ended.
    """

    key: ResourceKey
    error: str
    effect: str = "what was derived before stays in effect"
    version: int = 0
    digest: str = ""
    quarantined: bool = msgspec.field(default=False, name="setAside")  # the name in stored records
    substitute: str = ""
    substitute_name: str = ""
    reporter: str = ""

    @property
    def message(self) -> str:
        """A predicate of the resource's name."""
        what = "is quarantined, because it blocks workers" if self.quarantined else "cannot be derived"
        return f"{what}; {self.effect}"

    @property
    def condition(self) -> dict[str, str]:
        """The condition for the status of the resource."""
        reason = "Quarantined" if self.quarantined else "DerivationFailed"
        message = f"The resource {self.message}: {self.error}"
        return {"type": "Derived", "status": "False", "reason": reason, "message": message}

    def holds(self, reader: Reader) -> bool:
        """Return whether it is about the present resource. One that has been changed gets another try."""
        if self.reporter == GENERATORS:
            return True  # the resource may not exist, since it could not be generated
        resource = reader.get(*self.key)
        if resource is None:
            return False
        return resource.version == self.version or bool(self.digest and self.digest == digest_of(resource))


@lru_cache(maxsize=256)
def digest_of(resource: Resource) -> str:
    """Return a hash of what users write of a resource."""
    return hashlib.sha256(encode_value(replace(resource, status=None))).hexdigest()


class ZoneName(msgspec.Struct, frozen=True):
    """The name that was given to a running cluster, which was the zone `default` until then (ADR 191).

    Attributes:
        named_s: When it was given, in Unix seconds.
        keeps_envoy_names: The cluster was in use, so the names of Envoy's resources still contain `default`.
    """

    name: str
    named_s: float = 0.0
    keeps_envoy_names: bool = False


class DrainedInstance(msgspec.Struct, frozen=True):
    """A drained Dataplane, with the operator's reason and the user or proxy that drained it."""

    mesh: str
    name: str
    reason: str = ""
    actor: str = ""
