"""Helpers for the wording of messages to users."""

from collections.abc import Sequence

NAMED_MAX = 5


def some_of(names: Sequence[str]) -> str:
    """Abbreviate a list of names for a message, as in "a, b, c, d, e and 3 more"."""
    listed = ", ".join(names[:NAMED_MAX])
    omitted = len(names) - NAMED_MAX
    return f"{listed} and {omitted} more" if omitted > 0 else listed
