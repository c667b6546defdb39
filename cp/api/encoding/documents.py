"""A cache of the JSON of resources: encoded once per version, shared by all responses.

A resource is immutable and replaced by its next version, so its JSON stays valid. A list of ten thousand
proxies only joins cached byte strings.

Keys and credentials are omitted unless the caller may read them (cp/api/encoding/redaction.py).
"""

from collections.abc import Callable, Iterable, Mapping

import orjson
from aiohttp import web

from cp.limits import DOCUMENTS_BYTES_MAX
from mesh.documents.codec import to_json
from mesh.policy.inspection.telemetry_backends import KINDS as COMPUTED
from mesh.records.values import Failure
from mesh.redaction import HIDDEN, Hide, may_hold, redact_resource
from mesh.resource import Resource, ResourceKey

type Hidden = Callable[[Resource], Hide]
_PLACEHOLDER = HIDDEN.encode()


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
        # By identity, and by what is redacted. The entry references its resource, so its id cannot be reused.
        self._known: dict[tuple[int, Hide], tuple[Resource, bytes]] = {}
        self._bytes = 0
        self._bytes_max = bytes_max

    def of(self, resource: Resource, hide: Hide = Hide.ALL) -> bytes:
        """Return a resource's JSON, from the cache if possible. Keys and credentials are redacted by default."""
        key = id(resource), hide
        known = self._known.get(key)
        if known is not None:
            return known[1]
        text = to_json(redact_resource(resource, hide))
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

    def shown(self, resource: Resource, hidden: Hidden) -> bytes:
        """Return a resource's JSON for one user, whose rights are only examined if it has something to hide."""
        redacted = self.of(resource)
        has_secrets = may_hold(resource.kind, Hide.ALL) and _PLACEHOLDER in redacted
        return self.of(resource, hidden(resource)) if has_secrets else redacted

    def page(
        self,
        total: int,
        resources: Iterable[Resource],
        following: str | None,
        hidden: Hidden,
        failures: Mapping[ResourceKey, Failure],
    ) -> web.Response:
        """Return one page of a resource list, in the format of Kuma's API.

        Args:
            following: The URL of the next page, or None.
        """
        texts = []
        for resource in resources:
            text = self.shown(resource, hidden)
            texts.append(with_failure(text, failures.get(resource.key)) if failures else text)
        items = b",".join(texts)
        body = b'{"total":%d,"items":[%b],"next":%b}' % (total, items, orjson.dumps(following))
        return web.Response(body=body, content_type="application/json")
