"""A declared difference: Kuma accepts unknown fields, empty selector values and unusable patterns, and we do not."""

from typing import Any

from mesh.admission.mistakes import EMPTY, UNKNOWN
from mesh.admission.selectors import IGNORED, NO_CLIENT

_OF_PATTERNS = ("invalid regular expression (", "cannot refer to groups", "is not set, so the path stays")


def is_only_for_mistakes(problem: Any) -> bool:
    """Return whether an API error rejects a document for nothing but such mistakes."""
    reasons = [each["reason"] for each in problem.get("invalid_parameters") or ()]
    return bool(reasons) and all(
        reason.startswith((EMPTY, UNKNOWN, IGNORED, NO_CLIENT, *_OF_PATTERNS)) for reason in reasons
    )
