"""A declared difference: Kuma drops unknown fields and empty selector values, and we reject them."""

from typing import Any

from mesh.admission.mistakes import EMPTY, UNKNOWN


def is_only_for_mistakes(problem: Any) -> bool:
    """Return whether an API error rejects a document for nothing but such mistakes."""
    reasons = [each["reason"] for each in problem.get("invalid_parameters") or ()]
    return bool(reasons) and all(reason == EMPTY or reason.startswith(UNKNOWN) for reason in reasons)
