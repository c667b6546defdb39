"""Decide which transactions the store records in the audit trail, and which of their values. There is no I/O.

The store copies values as they are stored. For the kinds that can hold keys, it only does so where a mask allows it,
and a mask names the version that was inspected. So a writer whose view lags can lose a former value, but leak none.
"""

from collections.abc import Iterator

from msgspec.structs import replace

from mesh.documents.codec import decode_value, encode_value
from mesh.errors import BadRequest
from mesh.features import Feature
from mesh.records import GUARD_PLAN
from mesh.records.record import RECORD_KIND
from mesh.redaction import may_hold_keys, redact_resource, without_keys
from mesh.registry import KINDS
from mesh.resource import Resource, ResourceKey
from mesh.view import View
from raftmesh_api.history import CONTROL_PLANE_ACTOR, OTHER_CLUSTERS
from raftstore.limits import MIB, TXN_BYTES_MAX
from raftstore.types import Audit, Author, DeleteScope, Key, Mask, Put, Txn

# The author of a copy from Global if the link does not tell who made the change.
GLOBAL_ACTOR = "mesh-system:global"
# What the control plane derives or proxies report. A user's transaction may delete it along with its subject.
STATUS_KINDS = frozenset(kind for kind in KINDS if kind.endswith("Insight")) | {"ZoneServices"}
_DERIVED_FROM_KUBERNETES = STATUS_KINDS | {RECORD_KIND}
_MASKED_KINDS = frozenset(filter(may_hold_keys, KINDS))
_MACHINES = frozenset({"", CONTROL_PLANE_ACTOR, "mesh-system:restore", "enrollment"})
# An estimate of the encoding overhead of a write with its precondition, or of a mask.
_OVERHEAD_BYTES = 64


def is_by_user(actor: str, cause: str) -> bool:
    """Return whether a transaction is a user's, or made in a user's name, like a guard's or a rollout's."""
    is_proxy = cause == "proxy registration" and actor.startswith("proxy ")
    return not (actor in _MACHINES or is_proxy or actor.startswith(OTHER_CLUSTERS))


def marked(txn: Txn, view: View, *, witness: int, is_zone: bool) -> Txn:
    """Return a transaction with the request to record it, if it belongs in the trail.

    A writer that knows better than the actor's name sets `Txn.audit` itself: an empty one for a client's request, or
    one with the authors of copies. A copy without authors is not a user's.
    """
    audit = txn.audit
    if txn.actor.startswith(OTHER_CLUSTERS):
        authors = () if not is_zone else audit.authors if audit else _unknown_author(txn, view)
        audit = Audit(authors=authors) if authors else None
    elif audit is None and is_by_user(txn.actor, txn.cause):
        audit = Audit()
    if audit is None or not Feature.AUDIT_TRAIL.is_enabled(view):
        return txn if txn.audit is None else replace(txn, audit=None)
    kinds: set[str] = set()
    for write in txn.writes:
        kinds.update(KINDS if isinstance(write, DeleteScope) else (write.key.kind,))
    masked = tuple(sorted(kinds & _MASKED_KINDS))
    masks = tuple(_masks(txn, view)) if masked else ()
    # The internal records from Kubernetes follow pods, such as the endpoints of a Gateway's backend.
    derived = (
        _DERIVED_FROM_KUBERNETES
        if txn.actor.partition(":")[0] == "kubernetes" and not txn.audit
        else STATUS_KINDS
    )
    skipped = tuple(sorted(kind for kind in kinds if kind in derived or kind not in KINDS))
    return replace(txn, audit=Audit(witness, skipped, masked, masks, audit.authors))


def substitute(resource: Resource | None) -> bytes | None:
    """Return what the trail keeps instead of a resource with keys, which may be nothing; None if it has no keys."""
    if resource is None or resource.kind not in _MASKED_KINDS:
        return None
    if resource.kind == RECORD_KIND:
        text = resource.spec.config
        return b"" if GUARD_PLAN.matches(resource.key) or without_keys(text) != text else None
    redacted = redact_resource(resource, stays_valid=True)
    return None if redacted is resource else encode_value(redacted)


def _masks(txn: Txn, view: View) -> Iterator[Mask]:
    """Yield the masks of a transaction's keys, as far as they fit into it. The values of the others are withheld."""
    after: dict[Key, bytes | None] = {}
    room = TXN_BYTES_MAX - MIB // 2
    for write in txn.writes:
        if isinstance(write, DeleteScope):
            stored = (resource for kind in _MASKED_KINDS for resource in view.list(kind, write.scope.mesh))
            after = dict.fromkeys(Key(*resource.key) for resource in stored) | after
            continue
        room -= 2 * _size(write.key) + (len(write.value) if isinstance(write, Put) else 0)
        if write.key.kind in _MASKED_KINDS:
            # One mask cannot describe two values of a key.
            after[write.key] = (
                b"" if write.key in after else _new_value(write) if isinstance(write, Put) else None
            )
    for key, new in after.items():
        former = view.get(*key)
        mask = Mask(key, former.version if former else 0, substitute(former), new)
        needed = _size(key) + len(mask.before or b"") + len(new or b"")
        if needed <= room:
            room -= needed
            yield mask


def _size(key: Key) -> int:
    return _OVERHEAD_BYTES + sum(map(len, key))


def _new_value(write: Put) -> bytes | None:
    try:
        return substitute(decode_value(ResourceKey(*write.key), write.value, 0, 0, 0))
    except BadRequest:
        return b""


def _unknown_author(txn: Txn, view: View) -> tuple[Author, ...]:
    """Attribute to Global the copies of what its users can write. What other zones have written is left out."""
    writes = []
    for position, write in enumerate(txn.writes):
        if isinstance(write, DeleteScope):
            writes.append(position)
        elif write.key.kind != RECORD_KIND and write.key.kind not in STATUS_KINDS:
            key = ResourceKey(*write.key)
            copy = decode_value(key, write.value, 0, 0, 0) if isinstance(write, Put) else view.get(*key)
            if copy is not None and copy.origin != "zone":
                writes.append(position)
    return (Author(GLOBAL_ACTOR, txn.cause, tuple(writes)),) if writes else ()
