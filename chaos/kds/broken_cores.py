"""Cores of KDS that lack one rule each. The simulated link must find a violation in each of them."""

from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Any

from chaos.kds.simulated_link import Build
from kds.apply.batch import Batch
from kds.apply.lists import Message, ReceivedCopies, Result
from kds.kuma.encoding import Encoded
from kds.kuma.responding import RespondingSession, Send
from kds.kuma.steps import Steps
from kds.kuma.subscribing import Received, SubscribingSession
from mesh.records.links import Held
from mesh.view import Changes, View


class AnswersBeforeComplete(Build):
    """The view is used while it is loaded: the peer deletes what it does not have yet."""

    name = "kds-answers-before-view-is-complete"

    def may_use(self, loaded: int, stored: int) -> bool:
        return True


class DeletesOnDisconnect(Build):
    """The end of a call is taken for the end of the peer's resources."""

    name = "kds-deletes-on-disconnect"

    def call_ended(self, kinds: Iterable[str]) -> Sequence[Message]:
        return [Message(kind, [], is_complete=True) for kind in kinds]

    class copies(ReceivedCopies):
        def _delete_missing(self, batch: Batch, view: View, kind: str, allowed: int) -> Held | None:
            is_end = not self._lists[kind]
            return super()._delete_missing(batch, view, kind, 1_000_000 if is_end else allowed)


class LosesChanges(Build):
    """What changes while a response is unanswered is forgotten."""

    name = "kds-loses-changes-while-unanswered"

    class answering(RespondingSession):
        def update(self, view: View, changes: Changes, now: float) -> list[Send]:
            sent = super().update(view, changes, now)
            for known in self._subscriptions.values():
                if known.nonce:
                    known.changed.clear()
            return sent


class ForgetsRemovals(Build):
    """Only the newest state is sent, so that nothing says that a resource is gone."""

    name = "kds-forgets-removals"

    class answering(RespondingSession):
        def _send(
            self, kind: str, known: Any, resources: list[Encoded], removed: list[str], now: float
        ) -> Send:
            return super()._send(kind, known, resources, [], now)


class AcknowledgesBeforeWriting(Build):
    """A response is acknowledged when it arrives; a crash before the write loses it."""

    name = "kds-acknowledges-before-writing"

    class subscribing(SubscribingSession):
        def receive(self, data: bytes) -> Steps[list[Send | Received]]:
            effects = yield from super().receive(data)
            answers = [self.stored(each) for each in effects if isinstance(each, Received)]
            return [*(answer for each in answers for answer in each), *effects]


class IncompleteFirstResponse(Build):
    """The first response has one resource less."""

    name = "kds-incomplete-first-response"

    class answering(RespondingSession):
        def _everything(self, *arguments: Any) -> tuple[list[Encoded], list[str]] | None:
            found = super()._everything(*arguments)
            return found and (found[0][1:], found[1])


class TakesDifferencesForComplete(Build):
    """Each response is taken for a complete list."""

    name = "kds-takes-differences-for-complete"

    class subscribing(SubscribingSession):
        def receive(self, data: bytes) -> Steps[list[Send | Received]]:
            effects = yield from super().receive(data)
            return [
                replace(each, message=replace(each.message, is_complete=True))
                if isinstance(each, Received)
                else each
                for each in effects
            ]


class DeletesWhatWasLost(Build):
    """A peer that has lost its store is believed."""

    name = "kds-deletes-what-the-peer-lost"

    class copies(ReceivedCopies):
        def reconcile(self, view: View, message: Message, allowed: int = 0) -> Result:
            return super().reconcile(view, message, 1_000_000)


class RepeatsWhatWasRefused(Build):
    """A refused response is sent again, and refused again."""

    name = "kds-repeats-refused-responses"

    class answering(RespondingSession):
        def _answered(self, kind: str, known: Any, request: Any) -> bool:
            if request.HasField("error_detail"):
                known.has = {}
            return super()._answered(kind, known, request)


BROKEN: tuple[Build, ...] = (
    AnswersBeforeComplete(),
    DeletesOnDisconnect(),
    LosesChanges(),
    ForgetsRemovals(),
    AcknowledgesBeforeWriting(),
    IncompleteFirstResponse(),
    TakesDifferencesForComplete(),
    DeletesWhatWasLost(),
    RepeatsWhatWasRefused(),
)
