"""Commit a write of the API, warn about its consequences (its review), and start a guard if the client asks for one.

A guard watches the calls between services after the change, and undoes the change if they get worse.

The extension `observe` provides the Reviewer, because a review needs the traffic.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, field

import msgspec

from cp.auth.requester import Requester
from cp.limits import ENDED_CALLS_MAX
from cp.write.impact import Impact
from cp.write.operations import Operation, Result
from cp.write.plan import Plan
from cp.write.writer import Amend, Origin, ResourceWriter
from mesh.records.guards import Author
from mesh.resource import ResourceKey
from mesh.view import View
from raftmesh_api.guards import Guard
from raftmesh_api.transactions import Drain
from raftmesh_base.json_types import Json
from raftstore.types import Commit

type Sees = Callable[[str], bool]
"""Returns whether the author of a write may see the proxies of a mesh."""

GUARD_TITLE = "Could not guard a change"


@dataclass(frozen=True, slots=True)
class GuardRequest:
    """A client's request to watch the calls after a change, and to undo the change if they get worse.

    Attributes:
        author: The user with whose rights the change is undone.
        duration_s: How long to watch, in seconds.
        duration_parameter: The query parameter that gave the duration, for error messages.
        undoes_security: Whether to undo the change even if that may open access; None if the author has not
            decided, in which case such a change is refused.
    """

    author: Author
    duration_s: float
    duration_parameter: str
    undoes_security: bool | None = False


@dataclass(frozen=True, slots=True)
class WriteRequest:
    """A parsed request to write resources in one transaction.

    Attributes:
        check_s: How long the review may delay the response, in seconds; None for the default, and 0 to skip the slow
            checks.
        is_single: Whether the route can write only one resource at a time.
        guard: None if the client asks for no guard.
    """

    operations: Sequence[Operation]
    origin: Origin
    requester: Requester
    check_s: float | None
    is_single: bool
    guard: GuardRequest | None


@dataclass(frozen=True, slots=True)
class PreparedGuard:
    """A guard that is ready to be committed together with its change.

    Attributes:
        amend: Adds the guard's records to the transaction.
        describe: Returns the guard after the commit; None if the write changed nothing, and so started no guard.
    """

    amend: Amend
    describe: Callable[[], Guard | None]


@dataclass
class Review:
    """The predicted consequences of a write.

    Attributes:
        results: The outcome for each written resource, with its warnings.
        ended: The recently observed calls between services that would fail after the write.
        unchecked: The reasons why the prediction is incomplete, such as a time limit.
        drains: The listener drains that the write causes, which close open connections.
        unverified: Why calls may break that are not in `ended`, if the write takes something away. These reasons are
            also in `unchecked`. Unlike the others, they may be gone at the next attempt.
    """

    results: list[Result]
    ended: list[Json] = field(default_factory=list)
    unchecked: list[str] = field(default_factory=list)
    drains: Sequence[Drain] = ()
    unverified: list[str] = field(default_factory=list)

    @property
    def concerns_calls(self) -> bool:
        """Whether any calls would fail, any connections would be drained, or the check for them was incomplete."""
        return bool(self.ended or self.unchecked or self.drains)

    def calls_document(self) -> Json:
        """Return the JSON fields of the response that list the calls that would fail, and the drains."""
        body: Json = {"endedCalls": self.ended[:ENDED_CALLS_MAX], "endedCallsTotal": len(self.ended)}
        if self.drains:
            body["drains"] = msgspec.to_builtins(self.drains)
        if self.unverified:
            body["unverifiedReason"] = "; ".join(self.unverified)
        return body | ({"endedCallsReason": "; ".join(self.unchecked)} if self.unchecked else {})

    def warnings_document(self) -> Json:
        """Return the response body of a PUT or DELETE, with all findings in `warnings`, its only field in Kuma."""
        warnings = [text for result in self.results for text in result.warnings]
        warnings += [call["message"] for call in self.ended[:ENDED_CALLS_MAX]]
        if (more := len(self.ended) - ENDED_CALLS_MAX) > 0:
            warnings.append(f"{more} more calls would fail")
        warnings += [drain.message for drain in self.drains]
        if self.unchecked:
            warnings.append(f"not everything was checked: {'; '.join(self.unchecked)}")
        return {"warnings": warnings} if warnings else {}


class Reviewer(ABC):
    """Predicts the consequences of writes, and guards them."""

    @abstractmethod
    async def review_plan(
        self, sees: Sees, plan: Plan, limit_s: float | None, *, with_proxies: bool
    ) -> tuple[Review, Impact | None]:
        """Return the warnings of a dry run, and its impact on the proxies of this zone if that was derived.

        Args:
            limit_s: Without `with_proxies`, how many seconds to look for calls that would fail; None to skip that,
                and 0 to skip the matching of policies, too.
            with_proxies: Whether to derive the configuration of all affected proxies.
        """

    @abstractmethod
    async def review_write(
        self,
        sees: Sees,
        plan: Plan,
        results: Sequence[Result],
        check_s: float | None = None,
        *,
        is_single: bool,
    ) -> Review:
        """Return the warnings of a write that was accepted. WriteRequest describes `check_s` and `is_single`."""

    @abstractmethod
    async def describe_links(self, view: View, mesh: str) -> list[str]:
        """Return a warning for each workload whose instances would lose their connections if all inbounds drained."""

    @abstractmethod
    async def prepare_guard(self, write: WriteRequest, guard: GuardRequest) -> PreparedGuard:
        """Return the guard of a write that is not committed yet. Raises Problem if the write cannot be guarded."""

    @abstractmethod
    def reverted_rescues(
        self, commits: Iterable[tuple[View, Commit, View]], then: View, keys: Collection[ResourceKey]
    ) -> Iterator[str]:
        """Yield the ids of the guards whose undo is lost if these resources return to their state in `then`.

        Args:
            commits: The commits after `then`, each between the views before and after it.
        """


@dataclass(frozen=True, slots=True)
class Committed:
    """A committed write.

    Attributes:
        index: Its index in the log.
        review: The result for each resource, and the predicted consequences.
        guard_fields: The response's field `guard` if one was started; otherwise empty.
    """

    index: int
    review: Review
    guard_fields: Json


async def write_resources(
    writer: ResourceWriter, reviewer: Reviewer, write: WriteRequest, condition: Amend | None = None
) -> Committed:
    """Commit a write together with its guard, if it asks for one, and then review it. Raises Problem or StoreError.

    Args:
        condition: Adds preconditions to the plan of each attempt, or refuses it.
    """
    requester = write.requester
    # This comes first, so that a change whose guard is refused is never written.
    guard = None if write.guard is None else await reviewer.prepare_guard(write, write.guard)

    def amend(made: Plan) -> None:
        if guard is not None:
            guard.amend(made)
        if condition is not None:
            condition(made)

    written = await writer.write(write.operations, write.origin, requester.allowed, amend)
    review = await reviewer.review_write(
        requester.may_see_proxies, written.plan, written.results, write.check_s, is_single=write.is_single
    )
    if guard is None or (started := guard.describe()) is None:
        return Committed(written.index, review, {})
    return Committed(written.index, review, {"guard": msgspec.to_builtins(started)})
