"""The records of resources that block derivations or make them fail (ADR 68).

They are in the log, so that all replicas report the same, and none tries again what is known to block it.
"""

from __future__ import annotations

import hashlib
from dataclasses import replace
from functools import lru_cache

import msgspec

from mesh.documents.codec import encode_value
from mesh.indexes import FAILURE_RECORD
from mesh.kinds.security.secrets import ConfigSpec
from mesh.reader import Reader
from mesh.resource import Resource, ResourceKey

GENERATORS = "generators"
"""The reporter of failures of generated resources: whichever worker runs the generators."""


class Failure(msgspec.Struct, frozen=True, omit_defaults=True, rename="camel"):
    """What is wrong with one version of a resource.

    error: what the derivation did. effect: what proxies get instead, as the end of a sentence.
    version, digest: of the resource; the digest, only if the control plane writes its status.
    set_aside: derivations do not read it, but `substitute` (a stored value, "" for none) under `substitute_name`.
    reporter: unless it is set aside, the worker that deletes the record when the failure has ended.
    """

    key: ResourceKey
    error: str
    effect: str = "what was derived before stays in effect"
    version: int = 0
    digest: str = ""
    set_aside: bool = False
    substitute: str = ""
    substitute_name: str = ""
    reporter: str = ""

    @property
    def message(self) -> str:
        """A predicate of the resource's name."""
        what = "is set aside, because it blocks workers" if self.set_aside else "cannot be derived"
        return f"{what}; {self.effect}"

    @property
    def condition(self) -> dict[str, str]:
        """The condition for the status of the resource."""
        reason = "SetAside" if self.set_aside else "DerivationFailed"
        message = f"The resource {self.message}: {self.error}"
        return {"type": "Derived", "status": "False", "reason": reason, "message": message}

    @property
    def record(self) -> Resource:
        """The resource that holds this in the log."""
        return Resource(*record_key(self.key), spec=ConfigSpec(config=msgspec.json.encode(self).decode()))

    def holds(self, reader: Reader) -> bool:
        """Whether it is about the present resource. One that has been changed gets another try."""
        if self.reporter == GENERATORS:
            return True  # the resource may not exist, since it could not be generated
        resource = reader.get(*self.key)
        if resource is None:
            return False
        return resource.version == self.version or bool(self.digest and self.digest == digest_of(resource))


def record_key(key: ResourceKey) -> ResourceKey:
    """The key of the record about a resource."""
    return ResourceKey("Config", "", FAILURE_RECORD + hashlib.sha256("/".join(key).encode()).hexdigest()[:32])


@lru_cache(maxsize=256)
def digest_of(resource: Resource) -> str:
    """A hash of what users write of a resource."""
    return hashlib.sha256(encode_value(replace(resource, status=None))).hexdigest()


def recorded(reader: Reader) -> list[Failure]:
    """The failures of all records, also those that do not hold any more."""
    records = (reader.get(*key) for key in reader.lookup("failure_record"))
    return [failure for record in records if record and (failure := _decoded(record.spec.config))]


def failures(reader: Reader) -> dict[ResourceKey, Failure]:
    """The present failures, by the key of their resource."""
    return {failure.key: failure for failure in recorded(reader) if failure.holds(reader)}


@lru_cache(maxsize=256)
def _decoded(text: str) -> Failure | None:
    try:
        return msgspec.json.decode(text, type=Failure)
    except msgspec.DecodeError:
        return None
