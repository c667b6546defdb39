"""A cache of the JSON of resources: encoded once per version, shared by all responses.

A resource is immutable and replaced by its next version, so its JSON stays valid. A list of ten thousand
proxies only joins cached byte strings.

Key material is omitted unless the caller may read it (cp/api/requests/kinds.py: sees_keys).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping

import orjson
from aiohttp import web

from cp.limits import DOCUMENTS_BYTES_MAX
from mesh.documents.codec import to_json
from mesh.policy.inspection.telemetry_backends import KINDS as COMPUTED
from mesh.records.values import Failure
from mesh.redaction import may_hold_keys, redact_resource
from mesh.resource import Resource, ResourceKey

SeesKeys = Callable[[Resource], bool]


def _nobody(resource: Resource) -> bool:
    return False


def with_failure(text: bytes, failure: Failure | None) -> bytes:
    """Add the condition `Derived` to a resource's JSON if deriving configuration from it has failed.

    Kinds without a status get one, too; clients ignore it there.
    """
    if failure is None:
        return text
    document = orjson.loads(text)
    status = document.setdefault("status", {})
    status["conditions"] = [*(status.get("conditions") or ()), failure.condition]
    return orjson.dumps(document)


class Documents:
    """One worker's cache of JSON-encoded resources. Beyond its size limit, the oldest entries are evicted."""

    def __init__(self, bytes_max: int = DOCUMENTS_BYTES_MAX) -> None:
        # By identity, with and without keys. The entry references its resource, so its id cannot be reused.
        self._known: dict[tuple[int, bool], tuple[Resource, bytes]] = {}
        self._bytes = 0
        self._bytes_max = bytes_max

    def of(self, resource: Resource, *, with_keys: bool = False) -> bytes:
        """Return a resource's JSON, from the cache if possible. Key material is redacted by default."""
        with_keys = with_keys or not may_hold_keys(resource.kind)
        key = id(resource), with_keys
        known = self._known.get(key)
        if known is not None:
            return known[1]
        text = to_json(resource if with_keys else redact_resource(resource))
        if (
            len(text) > self._bytes_max or resource.kind in COMPUTED
        ):  # a computed status makes a new object each time
            return text
        self._known[key] = (resource, text)
        self._bytes += len(text)
        while self._bytes > self._bytes_max:
            oldest = next(iter(self._known))
            self._bytes -= len(self._known.pop(oldest)[1])
        return text

    def page(
        self,
        total: int,
        resources: Iterable[Resource],
        following: str | None,
        sees_keys: SeesKeys = _nobody,
        failures: Mapping[ResourceKey, Failure] | None = None,
    ) -> web.Response:
        """Return one page of a resource list, in the format of Kuma's API.

        Args:
            following: The URL of the next page, or None.
        """
        texts = []
        for resource in resources:
            text = self.of(resource, with_keys=sees_keys(resource))
            texts.append(with_failure(text, failures.get(resource.key)) if failures else text)
        items = b",".join(texts)
        body = b'{"total":%d,"items":[%b],"next":%b}' % (total, items, orjson.dumps(following))
        return web.Response(body=body, content_type="application/json")
