"""Read and parse the JSON or YAML body of an HTTP request, within size limits.

The API uses JSON, but also accepts YAML, in which all examples are written. Documents that could not be processed later
are refused here with a reason: those that are nested too deeply, whose YAML aliases expand too much, or that contain
numbers or strings which JSON cannot represent.
"""

import asyncio
import json
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import orjson
from aiohttp import web

from cp.http_errors import Problem, bad_request
from cp.limits import (
    BODY_BYTES_MAX,
    BODY_TIMEOUT_S,
    DOCUMENT_NODES_MAX,
    YAML_INLINE_BYTES_MAX,
)
from raftmesh_api.transport.user_files import decode
from raftmesh_base.document_limits import DOCUMENT_DEPTH_MAX
from raftmesh_base.yaml_loader import YamlError, load_all

# An application may store its own timeout for reading a request body under this key, in seconds.
BODY_TIMEOUT: web.AppKey[float] = web.AppKey("body timeout", float)
TITLE = "Could not process a resource"
_YAML_TYPES = ("application/yaml", "application/x-yaml", "text/yaml", "text/x-yaml", "text/vnd.yaml")
# curl sends x-www-form-urlencoded by default, so these types are parsed as JSON, too.
_JSON_TYPES = (
    "application/json",
    "application/octet-stream",
    "application/x-www-form-urlencoded",
    "text/plain",
)
# One thread: more would only compete with the event loop for the processor.
_YAML_THREAD = ThreadPoolExecutor(max_workers=1, thread_name_prefix="yaml")


async def read_object(request: web.Request, title: str = TITLE) -> dict[str, Any]:
    """Return the single JSON or YAML object in a request's body.

    Args:
        title: The title of a 400 error response.

    Raises:
        Problem: The body is not one valid object (400), is too large (413), or has an unsupported format (415).
    """
    try:
        documents = await read_documents(request, limit=BODY_BYTES_MAX)
    except Problem as problem:
        raise bad_request(problem.detail, title) if problem.title == TITLE else problem from None
    if len(documents) != 1:
        raise bad_request(f"body: must be one document, not {len(documents)}", title)
    document = documents[0]
    if not isinstance(document, dict):
        raise bad_request(f"body: must be an object, not {_kind(document)}", title)
    return document


async def read_json(request: web.Request, limit: int) -> Any:
    """Parse a request's body of at most `limit` bytes as JSON, whatever its Content-Type.

    Use this for unauthenticated requests, because parsing YAML takes a thousand times as long.

    Raises:
        Problem: The body is invalid (400), too large (413) or compressed (415).
    """
    return checked_json(await read_bytes(request, limit))


def checked_json(raw: bytes) -> Any:
    """Parse a JSON text. Raises Problem (400) if it is invalid, or exceeds the limits of `check_document`."""
    document = _parse_json(raw)
    check_document(document)
    return document


async def read_documents(request: web.Request, limit: int) -> list[Any]:
    """Return the documents in a request's body of at most `limit` bytes: one for JSON, or any number for YAML.

    Raises:
        Problem: The body is invalid (400), is too large (413), or has an unsupported format (415).
    """
    is_yaml = _is_yaml(request)
    raw = await read_bytes(request, limit)
    if not is_yaml:
        raw = decode(raw, "body", _invalid).encode()
    documents = await parse_yaml(raw, limit) if is_yaml else [_parse_json(raw)]
    nodes = 0
    for document in documents:
        nodes = check_document(document, nodes)
    if not is_yaml and _may_repeat_keys(raw, documents[0]):
        json.loads(raw, object_pairs_hook=_check_unique)
    return documents


def _may_repeat_keys(raw: bytes, document: Any) -> bool:
    """Return whether parsing may have dropped a member. orjson keeps the last of two equal keys, so a colon is gone."""
    has_escaped_colon = b"\\u003" in raw
    return has_escaped_colon or orjson.dumps(document).count(b":") != raw.count(b":")


def _check_unique(pairs: list[tuple[str, Any]]) -> None:
    seen = set()
    for key, _ in pairs:
        if key in seen:
            raise bad_request(f"body: has the duplicate key {key[:80]!r}; remove one of them", TITLE)
        seen.add(key)


async def parse_yaml(raw: bytes, limit: int = BODY_BYTES_MAX) -> list[Any]:
    """Return the non-empty documents of a YAML stream. Raises Problem (400) if it is invalid.

    A long stream is parsed in a thread, so that it does not block the event loop.
    """
    if len(raw) <= YAML_INLINE_BYTES_MAX:
        return parse_yaml_inline(raw, limit)
    return await asyncio.get_running_loop().run_in_executor(_YAML_THREAD, parse_yaml_inline, raw, limit)


def _is_yaml(request: web.Request) -> bool:
    """Return whether a request's Content-Type is YAML rather than JSON. Raises Problem (415) if it is neither."""
    if "Content-Type" not in request.headers:
        return False
    kind = request.content_type.lower()
    if kind in _YAML_TYPES:
        return True
    if kind in _JSON_TYPES or kind.endswith("+json"):
        return False
    raise Problem(
        415,
        "Unsupported Media Type",
        f"Content-Type: {kind!r} is not supported; send application/json or application/yaml",
    )


async def read_bytes(request: web.Request, limit: int) -> bytes:
    """Return a request's raw body.

    Raises:
        Problem: The body is empty (400), longer than `limit` bytes (413), or compressed (415).
        TimeoutError: The client sends it too slowly.
    """
    too_large = Problem(413, "Request Entity Too Large", f"body: exceeds the limit of {limit} bytes")
    if (request.content_length or 0) > limit:
        raise too_large
    if request.headers.get("Content-Encoding", "identity") not in ("identity", ""):
        raise Problem(
            415,
            "Unsupported Media Type",
            "Content-Encoding: compressed bodies are not supported; send the body uncompressed",
        )
    raw = bytearray()
    async with asyncio.timeout(request.app.get(BODY_TIMEOUT, BODY_TIMEOUT_S)):
        async for chunk in request.content.iter_any():
            raw += chunk
            if len(raw) > limit:
                raise too_large
    if not raw.strip():
        raise bad_request("body: is empty; send a resource as JSON or YAML", TITLE)
    return bytes(raw)


def _invalid(detail: str) -> Problem:
    return bad_request(detail, TITLE)


def _parse_json(raw: bytes) -> Any:
    try:
        return orjson.loads(raw)
    except orjson.JSONDecodeError as error:
        raise bad_request(
            f"body: is not valid JSON: {error.msg} at line {error.lineno}, column {error.colno}", TITLE
        ) from error


def parse_yaml_inline(raw: bytes, limit: int = BODY_BYTES_MAX) -> list[Any]:
    """Parse a YAML stream in the calling thread, and return its non-empty documents. Raises Problem (400).

    On the event loop, use this only for texts of at most YAML_INLINE_BYTES_MAX bytes.

    Args:
        limit: The size that the stream may have with its aliases expanded.
    """
    try:
        documents = load_all(decode(raw, "body", _invalid), size_max=limit)
        return [document for document in documents if document is not None]
    except YamlError as error:
        raise bad_request(f"body: is not valid YAML: {error}", TITLE) from error


def check_document(document: Any, nodes: int = 0) -> int:
    """Check a parsed document's size, and return the number of values in the request so far.

    Args:
        nodes: The number of values in the request's earlier documents, which count towards the same limit.

    Raises:
        Problem: The document is too deep or too large (400).
    """
    level = [document]
    for _ in range(DOCUMENT_DEPTH_MAX + 1):
        nodes += len(level)
        below: list[Any] = []
        for value in level:
            if isinstance(value, dict):
                below += value.values()
            elif isinstance(value, list):
                below += value
            else:
                continue
            # YAML's aliases can make a level much larger than the text.
            if nodes + len(below) > DOCUMENT_NODES_MAX:
                break
        if nodes + len(below) > DOCUMENT_NODES_MAX:
            raise bad_request(f"document: exceeds the limit of {DOCUMENT_NODES_MAX} values", TITLE)
        if not below:
            return nodes
        level = below
    raise bad_request(f"document: exceeds the limit of {DOCUMENT_DEPTH_MAX} nested levels", TITLE)


def _kind(value: Any) -> str:
    names = {list: "a list", str: "a string", bool: "a boolean", type(None): "null"}
    return names.get(type(value), "a number")
