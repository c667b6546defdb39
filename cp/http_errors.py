"""Error responses: a status and Kuma's error body.

The title names the step that failed, the detail gives the reason, and each invalid parameter names its field
(`mesh.errors.problem`).
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from mesh.errors import INVALID_DETAIL, FieldError, problem


class Problem(Exception):
    """An HTTP error response.

    Attributes:
        extra: Body fields in addition to Kuma's.
    """

    def __init__(
        self,
        status: int,
        title: str,
        detail: str,
        invalid: Sequence[FieldError] = (),
        *,
        headers: Mapping[str, str] | None = None,
        extra: Mapping[str, Any] | None = None,
    ) -> None:
        super().__init__(f"{status} {title}: {detail}")
        self.status = status
        self.title = title
        self.detail = detail
        self.invalid = tuple(invalid)
        self.headers = dict(headers or {})
        self.extra = dict(extra or {})

    def body(self) -> dict[str, Any]:
        """Return the JSON object of the response."""
        return problem(self.status, self.title, self.detail, self.invalid) | self.extra


def not_found(title: str) -> Problem:
    return Problem(404, title, "Not found")


def bad_request(detail: str, title: str = "Bad Request") -> Problem:
    return Problem(400, title, detail)


def not_valid(title: str, invalid: Sequence[FieldError]) -> Problem:
    return Problem(400, title, INVALID_DETAIL, invalid)


def too_many_rules(reason: str) -> Problem:
    """Return the error for an inspection that would list too many rules by tags."""
    remedy = "They still apply; `raftmesh inspect dataplane NAME --type=config` shows the result."
    return Problem(422, "Too many rules to list", f"{reason}. {remedy}")


def bad_parameter(name: str, reason: str) -> Problem:
    """Return the error for an invalid query parameter or header."""
    return Problem(400, "Bad Request", f"invalid {name}", [FieldError(name, reason)])


def not_allowed(name: str, text: str, allowed: Iterable[str]) -> Problem:
    """Return the error for a query parameter that has none of its allowed values."""
    return bad_parameter(name, f"{text[:60]!r} is not allowed; allowed: {', '.join(allowed)}")
