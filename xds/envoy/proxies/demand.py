"""What one Envoy has asked for, and its stage of loading destinations on demand (ADR 118). Pure.

    ALL <--> HOLDING --> DRAINING --> ON_DEMAND
                ^------------+------------+

A new Envoy begins at either end. A running one passes the stages between them, so that no connection misses both the
listener of its destination and the chain that holds it, and no destination that is in use is taken away.
"""

from __future__ import annotations

import math
from collections.abc import Container, Sequence
from typing import NamedTuple

from xds.envoy import limits
from xds.envoy.plans.loading import Wish
from xds.model.inputs.client import Demand, Stage
from xds.questions import NAME, RANGE, Question


class Pace(NamedTuple):
    """switch_s: how long each stage between the ends lasts. unload_s: how long a question keeps its destination."""

    switch_s: float = 120.0
    unload_s: float = 7 * 86_400.0


class Asker:
    """One Envoy. All times are Unix seconds.

    Attributes:
        is_new: It has no configuration yet, so it needs no transition.
        asked: The questions for addresses that are in effect, with their times.
    """

    def __init__(self, stage: Stage, pace: Pace, now: float, *, is_new: bool) -> None:
        self.stage, self.is_new = stage, is_new
        self.asked: dict[Question, float] = {}
        self._pace = pace
        self._since = now
        self._by_address: dict[str, list[Question]] = {}
        self._in_range: set[Question] = set()
        self._names: set[str] = set()
        self._count = 0
        self._overflow_ends = 0.0
        self._is_waiting = False  # for reports of traffic, or for questions to expire
        self._paid_until = 0.0  # when the work for its plans will have been earned

    def ask(
        self, questions: Sequence[Question], now: float, known: Container[str] = (), *, earlier: bool = False
    ) -> None:
        """Record questions.

        Args:
            known: The addresses of destinations. Their questions are answered even during a scan.
            earlier: They are all that were asked on other streams, so only they tell their time.
        """
        self._count = len(questions) + (0 if earlier else self._count)
        for question in questions:
            if question.kind == NAME:
                if len(self._names) <= limits.NAMES_ASKED_MAX:
                    self._names.add(question.subject)
            elif question.kind != RANGE or self._admits(question) or question.subject in known:
                self._keep(question, min(question.asked_s, now) if earlier else now, now)

    def may_be_scanning(self, more: int) -> bool:
        """Return whether so many more questions could exceed the limit for virtual addresses."""
        return self.stage != Stage.ALL and len(self._in_range) + more > limits.RANGE_ASKED_MAX

    def _admits(self, question: Question) -> bool:
        """Whether a question for a virtual address is within the limit. Beyond it, the proxy gets a list of all
        addresses, and asks anew for those in the list."""
        if len(self._in_range) <= limits.RANGE_ASKED_MAX:
            self._in_range.add(question)
        return question in self._in_range

    def _keep(self, question: Question, at: float, now: float) -> None:
        if question in self.asked or at + self._pace.unload_s <= now:
            return
        if len(self.asked) >= limits.ADDRESSES_ASKED_MAX:
            self._overflow_ends = now + self._pace.switch_s + 60  # then the question has another name
            return
        self.asked[question] = at
        of_address = self._by_address.setdefault(question.subject, [])
        of_address.append(question)
        if len(of_address) > limits.QUESTIONS_PER_ADDRESS_MAX:
            self._drop(min(of_address, key=lambda each: (self.asked[each], each.minute)))

    def _drop(self, question: Question) -> None:
        del self.asked[question]
        self._by_address[question.subject].remove(question)
        if not self._by_address[question.subject]:
            del self._by_address[question.subject]

    def advance(self, wish: Wish | None, now: float) -> float:
        """Move towards what the plan says; None for loading all. Returns when to call it again, or infinity."""
        for question in [each for each, at in self.asked.items() if at + self._pace.unload_s <= now]:
            self._drop(question)
        if self._count > limits.QUESTIONS_MAX:
            wish = None
        is_overflowing = now < self._overflow_ends or len(self.asked) >= limits.ADDRESSES_ASKED_MAX
        if self._is_waiting:  # the step begins when that ends
            self._since = now
        stage = self._next_stage(wish, is_overflowing, is_due=now >= self._since + self._pace.switch_s)
        if stage != self.stage:
            self.stage, self._since = stage, now
        self._is_waiting = (
            stage == Stage.HOLDING and wish is not None and (is_overflowing or not wish.is_observed)
        )
        ends = [min(self.asked.values(), default=math.inf) + self._pace.unload_s]
        if stage in (Stage.HOLDING, Stage.DRAINING):
            ends.append(self._since + self._pace.switch_s)
        return min(ends)

    def _next_stage(self, wish: Wish | None, is_overflowing: bool, *, is_due: bool) -> Stage:
        if self.is_new:
            return Stage.ALL if wish is None else Stage.ON_DEMAND
        if wish is None:
            is_done = self.stage == Stage.ALL or (self.stage == Stage.HOLDING and is_due)
            return Stage.ALL if is_done else Stage.HOLDING
        if self.stage == Stage.ALL or is_overflowing:
            return Stage.HOLDING
        if self.stage == Stage.HOLDING:
            return Stage.DRAINING if is_due and wish.is_observed else Stage.HOLDING
        return Stage.ON_DEMAND if is_due else self.stage

    def spend(self, now: float) -> float:
        """Pay for another plan. Returns 0, or for how many seconds the proxy has to wait for that."""
        if (wait_s := self._paid_until - now - limits.REPLANNING_BURST_S) > 0:
            return max(wait_s, limits.REPLANNING_S)
        size = len(self.asked) + len(self._names)
        self._paid_until = (
            max(self._paid_until, now) + limits.REPLANNING_S + size * limits.REPLANNING_S_PER_QUESTION
        )
        return 0.0

    def demand(self) -> Demand:
        """Return what the proxy's plan depends on of all this."""
        if self.stage == Stage.ALL:
            return Demand()
        names = tuple(sorted(self._names)) if len(self._names) <= limits.NAMES_ASKED_MAX else None
        return Demand(
            self.stage, tuple(sorted(self.asked)), len(self._in_range) > limits.RANGE_ASKED_MAX, names
        )
