"""Query parameters of common types."""

from collections.abc import Sequence

from aiohttp import web

from cp.http_errors import bad_parameter, not_allowed
from mesh.formats.durations import format_s, parse_long_ms, parse_s


def choice(request: web.Request, name: str, allowed: Sequence[str], *, otherwise: str) -> str:
    """Return a query parameter that has one of some values. Raises Problem."""
    text = request.query.get(name, otherwise)
    if text not in allowed:
        raise not_allowed(name, text, allowed)
    return text


def flag(request: web.Request, name: str, *, otherwise: bool) -> bool:
    """Return a query parameter that is true or false. Raises Problem."""
    return choice(request, name, ("true", "false"), otherwise=str(otherwise).lower()) == "true"


def includes(request: web.Request, part: str) -> bool:
    """Return whether `?include=` asks for the only optional part of a response. Raises Problem for any other."""
    given = {name for text in request.query.getall("include", []) for name in text.split(",") if name}
    if unknown := given - {part}:
        raise not_allowed("include", min(unknown), [part])
    return bool(given)


def seconds(request: web.Request, name: str, *, otherwise: float, at_most: float) -> float:
    """Return a query parameter that is a duration such as 90s or 7d, in seconds. Raises Problem."""
    if not (text := request.query.get(name)):
        return otherwise
    try:
        duration_s = parse_long_ms(text) / 1000 if "d" in text or "w" in text else parse_s(text)
    except ValueError as error:
        raise bad_parameter(name, str(error)) from None
    if duration_s > at_most:
        raise bad_parameter(name, f"must be at most {format_s(at_most)}")
    return duration_s
