"""What proxies will not tell on their next stream, kept from the last one.

After a rejection, Envoy does not present all versions that it has (Subscription.unconfirmed). If the stream ends before
the valid resources were sent again, the next stream would believe it: a listener that was deleted meanwhile would stay
for ever. This is kept in memory: a proxy that connects to another replica instead is corrected with the next change of
the resource.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

from xds.limits import UNCONFIRMED_PROXIES_MAX

Names = Mapping[str, Collection[str]]
"""Type URL -> names of resources."""


class UnconfirmedResources:
    """The unconfirmed resources of proxies without a stream, by node id."""

    def __init__(self) -> None:
        self._names: dict[str, Names] = {}

    def __len__(self) -> int:
        return len(self._names)

    def keep(self, node_id: str, names: Names) -> None:
        """The stream of a proxy ended."""
        self._names.pop(node_id, None)
        if names:
            self._names[node_id] = names
            if len(self._names) > UNCONFIRMED_PROXIES_MAX:
                del self._names[next(iter(self._names))]

    def take(self, node_id: str) -> Names:
        """A proxy opened a stream."""
        return self._names.pop(node_id, {})
