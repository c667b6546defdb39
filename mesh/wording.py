"""Helpers for the wording of messages to users."""

from collections.abc import Mapping, Sequence

NAMED_MAX = 5


def some_of(names: Sequence[str], limit: int = NAMED_MAX) -> str:
    """Abbreviate a list of names for a message, as in "a, b, c, d, e and 3 more"."""
    listed = ", ".join(names[:limit])
    omitted = len(names) - limit
    return f"{listed} and {omitted} more" if omitted > 0 else listed


def pairs_of(labels: Mapping[str, str]) -> str:
    """Format labels or tags for a message, as in "app=web, version=v1"."""
    return ", ".join(f"{key}={value}" for key, value in labels.items())


def terminated(clause: str) -> str:
    """Return a clause with a full stop, unless it ends with a punctuation mark, as "did you mean web?" does."""
    return clause if clause.endswith((".", "?")) else f"{clause}."
