"""The record of a refused proxy or enrollment (cp/enrollment/refusals.py)."""

from __future__ import annotations

from datetime import datetime

import msgspec

from mesh.proxies.credential import credential_in
from mesh.proxies.types import INSIGHT_OF_KIND
from mesh.reader import Reader
from mesh.resource import Resource, ResourceKey

# A refusal is a problem for this long after it was last written.
REFUSAL_VALID_S = 600.0


class Refusal(msgspec.Struct, frozen=True):
    """The last recorded refusal of one token. Times are Unix seconds.

    Attributes:
        proxy: The mesh of the token, with the kind and name that the client claimed. The name may be empty.
        token_name: The Dataplane or zone for which the token was issued, if any.
        is_join: It is a join token.
        address: The IP address of the client.
    """

    proxy: ResourceKey
    token_id: str
    token_name: str
    issued_s: float | None
    is_join: bool
    has_expired: bool
    address: str
    reason: str
    at_s: float

    @property
    def claims(self) -> dict[str, object]:
        """The claims by which the token can be revoked."""
        return {"jti": self.token_id, "iat": self.issued_s, "Name": self.token_name}

    def is_current(self, reader: Reader, now_s: float) -> bool:
        """Return whether it is recent, and the proxy has not been admitted since."""
        if abs(now_s - self.at_s) > REFUSAL_VALID_S:
            return False
        insight = self._insight(reader)
        if insight is None or not insight.spec.subscriptions:
            return True
        try:
            connected = datetime.fromisoformat(insight.spec.subscriptions[-1].connect_time or "")
        except ValueError:
            return True
        return connected.timestamp() < int(self.at_s)

    def is_name_proven(self, reader: Reader) -> bool:
        """Return whether the token belongs to the named proxy. Any holder of a token can claim another's name."""
        is_named = bool(self.proxy.mesh and self.token_name) and self.token_name == self.proxy.name
        return is_named or credential_in(self._insight(reader)).id == self.token_id

    def _insight(self, reader: Reader) -> Resource | None:
        return reader.get(INSIGHT_OF_KIND[self.proxy.kind], self.proxy.mesh, self.proxy.name)
