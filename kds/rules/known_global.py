"""How a zone stores what it receives, if Global may have lost its state, or is another one than before.

A global control plane that starts with an empty store makes a new mesh `default`, with new keys and without mTLS. A
zone that took these over would drop the certificates and tokens of running proxies, though nobody has asked for it. The
new Global also has another identity. Until an operator accepts it, a zone takes what is new, but keeps what it has.
"""

from __future__ import annotations

from collections.abc import Collection

from kds.rules.incoming import FromGlobal
from kds.rules.outgoing import CLUSTER_ID
from kds.rules.receiver import Refused
from mesh.resource import Resource

_KEPT = frozenset({"Mesh", "Secret", "GlobalSecret", "Config"})
IDENTITY = "Config"
_REASON = (
    "is kept as it was: Global has another identity than before, so it has lost its state, or is another one; "
    "accept it with `raftmesh zone allow-deletions`"
)


class FromKnownGlobal(FromGlobal):
    """is_known: whether Global has the identity that the zone knows; follows from the Config with it, which must be
    the first copy. is_accepted: whether an operator has accepted another one."""

    def __init__(self) -> None:
        super().__init__()
        self.is_known = True
        self.is_accepted = False

    def is_copy(self, stored: Resource) -> bool:
        """See FromGlobal."""
        return self.is_known and super().is_copy(stored)

    def begin(self, held: Collection[str], allowed: Collection[str]) -> None:
        """Begin with what is known from the last connection. held, allowed: kinds of deletions."""
        self.is_accepted = IDENTITY in allowed
        self.is_known = self.is_accepted or IDENTITY not in held

    def stored_as(self, copy: Resource, stored: Resource | None) -> Resource | Refused | None:
        """See the module."""
        if copy.key == (IDENTITY, "", CLUSTER_ID) and stored is not None:
            if stored.origin != "global":
                return copy  # the zone had an identity of its own before it joined
            self.is_known = self.is_accepted or stored.spec == copy.spec
        new = super().stored_as(copy, stored)
        if isinstance(new, Resource) and stored is not None and copy.kind in _KEPT and not self.is_known:
            return Refused(copy.key, _REASON)
        return new
