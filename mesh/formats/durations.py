"""Durations as users write them: Go's ("1h30m", "250ms"), and long ones with days and years ("10y").

A Go duration is what `time.ParseDuration` accepts, which Kuma uses: an optional sign, then numbers with
units, or "0". Its maximum is 64 bits of nanoseconds, about 292 years.

Resources must accept exactly these values, with their nanoseconds, which a library's `timedelta` cannot hold.
"""

import re
from functools import lru_cache

DURATION_CHARS_MAX = 100  # Go formats durations with at most 25 characters
_UNITS_NS = {
    "ns": 1,
    "us": 1_000,
    "µs": 1_000,
    "μs": 1_000,
    "ms": 1_000_000,
    "s": 1_000_000_000,
    "m": 60_000_000_000,
    "h": 3_600_000_000_000,
}
_PART = rf"(?:[0-9]+(?:\.[0-9]*)?|\.[0-9]+)(?:{'|'.join(_UNITS_NS)})"
DURATION_PATTERN = rf"^[+-]?(?:0|{_PART}(?:{_PART})*)$"
"""Matches the form only; the duration may still be out of range."""
_DURATION = re.compile(DURATION_PATTERN.removeprefix("^").removesuffix("$"))
_NUMBER_AND_UNIT = re.compile(r"([0-9]*)\.?([0-9]*)([a-zµμ]+)")
_LONG = re.compile("".join(f"(?:([0-9]+){unit})?" for unit in ("y", "w", "d", "h", "m", "s", "ms")))
_LONG_UNITS_MS = (31_536_000_000, 604_800_000, 86_400_000, 3_600_000, 60_000, 1_000, 1)


@lru_cache(maxsize=256)
def parse_ns(text: str) -> int:
    """Parse a Go duration, possibly negative; returns nanoseconds. Raises ValueError with examples."""
    if len(text) > DURATION_CHARS_MAX or not _DURATION.fullmatch(text):
        raise ValueError(f"invalid duration {text[:40]!r}; examples: 250ms, 10s, 1h30m")
    total = 0
    for whole, fraction, unit in _NUMBER_AND_UNIT.findall(text):
        scale = _UNITS_NS[unit]
        total += int(whole or 0) * scale + (int(fraction) * scale // 10 ** len(fraction) if fraction else 0)
    if total >= 2**63:
        raise ValueError(f"invalid duration {text[:40]!r}: must be at most 2562047h47m16s")
    return -total if text.startswith("-") else total


def parse_s(text: str) -> float:
    """Parse a Go duration that must not be negative; returns seconds. Raises ValueError."""
    total = parse_ns(text)
    if total < 0:
        raise ValueError(f"invalid duration {text[:40]!r}: must not be negative")
    return total / 1e9


def parse_long_ms(text: str) -> int:
    """Parse a duration with years, weeks and days ("10y", "1d12h"); returns milliseconds. Raises ValueError."""
    match = _LONG.fullmatch(text) if len(text) <= DURATION_CHARS_MAX else None
    if not text or match is None:
        raise ValueError(f"invalid duration {text[:40]!r}; examples: 24h, 30d, 10y")
    total = sum(int(n) * unit for n, unit in zip(match.groups(), _LONG_UNITS_MS, strict=True) if n)
    if total * 1_000_000 >= 2**63:
        raise ValueError(f"invalid duration {text[:40]!r}: must be at most 292y")
    return total


def parse_lifetime_s(text: str) -> float:
    """Parse how long a credential is valid, in either form ("720h", "30d"); returns seconds. Raises ValueError."""
    return parse_s(text) if _DURATION.fullmatch(text[:DURATION_CHARS_MAX]) else parse_long_ms(text) / 1000


def format_ns(total: int) -> str:
    """Format nanoseconds as Go does: "1h0m0s", "2.5s", "250ms", "0s"."""
    sign, total = ("-", -total) if total < 0 else ("", total)
    if total == 0:
        return "0s"
    for unit in ("ns", "µs", "ms"):
        larger = _UNITS_NS[unit] * 1_000
        if total < larger:
            return sign + _decimal(total, _UNITS_NS[unit]) + unit
    minutes, rest = divmod(total, _UNITS_NS["m"])
    hours, minutes = divmod(minutes, 60)
    text = _decimal(rest, _UNITS_NS["s"]) + "s"
    if minutes or hours:
        text = f"{minutes}m{text}"
    return sign + (f"{hours}h{text}" if hours else text)


def format_s(seconds: float) -> str:
    """Format seconds as Go does."""
    return format_ns(round(seconds * 1e9))


def format_latency(milliseconds: float) -> str:
    """Format a measured time for people, without false precision: "4.1 ms", "250 ms", "4.5 s" or "15 s"."""
    value, unit = (milliseconds, "ms") if round(milliseconds) < 1000 else (milliseconds / 1000, "s")
    decimals = 1 if round(value, 1) < 10 else 0
    return f"{value:.{decimals}f} {unit}"


def _decimal(total: int, scale: int) -> str:
    whole, fraction = divmod(total, scale)
    digits = f"{fraction:0{len(str(scale)) - 1}d}".rstrip("0") if fraction else ""
    return f"{whole}.{digits}" if digits else str(whole)


def canonical(text: str) -> str:
    """Normalize a Go duration to the form that Go prints, such as "1m0s" for "60s". Raises ValueError."""
    return format_ns(parse_ns(text))
