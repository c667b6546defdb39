"""The window of the past: what is kept, what is let go, and what is said then."""

import tracemalloc

import pytest
from msgspec.structs import replace

from chaos.memory.store import MemoryStore
from chaos.stored_resources import resource, value_of
from cp.runtime.view.history import History
from cp.runtime.view.live import LiveView
from mesh.resource import Resource
from mesh.view import View
from raftstore.errors import Compacted
from raftstore.types import Commit, Event, Key, Op
from tests.support.peers.documents import dataplane, route


def commit(index: int, size: int = 0) -> Commit:
    key = Key("Mesh", "", "m")
    return Commit(index, (Event(index, 1, 0, "", "", "", "", Op.PUT, key, b"x" * size, 0, 0),))


def view(index: int) -> View:
    return View.of([Resource("Mesh", "", f"m{index}", version=index)], index) if index else View.empty()


def filled(*indexes: int, **limits: int) -> History:
    history = History(view(0), **limits)
    for index in indexes:
        history.append(commit(index), view(index))
    return history


def test_history_lookup_returns_the_state_of_the_latest_commit_at_or_before_the_index() -> None:
    history = filled(3, 7, 9)
    assert [history.at(index).index for index in (0, 2, 3, 6, 7, 8, 9, 100)] == [0, 0, 3, 3, 7, 7, 9, 9]


def test_history_returns_only_commits_after_the_given_index() -> None:
    history = filled(3, 7, 9)
    assert [c.index for c in history.after(3)] == [7, 9]
    assert [c.index for c in history.after(0)] == [3, 7, 9]
    assert list(history.after(9)) == []


def test_reading_an_index_older_than_the_retained_history_raises_compacted() -> None:
    history = filled(*range(1, 101), commits_max=10)
    assert len(history) == 10
    assert history.base_index == 90
    assert history.at(90).index == 90
    assert [entry.commit.index for entry in history.newest_first()] == list(range(100, 90, -1))
    for ask in (lambda: history.at(89), lambda: history.after(89)):
        with pytest.raises(Compacted) as caught:
            ask()
        assert caught.value.first_index == 90


def test_history_evicts_commits_over_its_byte_limit_but_keeps_the_latest() -> None:
    history = History(view(0), bytes_max=15_000)
    for index in range(1, 6):
        history.append(commit(index, 1000), view(index))
    assert len(history) == 2
    history.append(commit(6, 10_000), view(6))
    assert [c.index for c in history.after(5)] == [6]


def unlike_others(version: int) -> Resource:
    document = dataplane(version % 10, 1_000)
    for port in (*document["networking"]["inbound"], *document["networking"]["outbound"]):
        port["port"] += 10 * version
    return resource(document)


def long_route() -> Resource:
    document = route(0, 0).document
    document["spec"]["to"][0]["rules"] *= 100
    return resource(document)


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["Dataplane", "MeshHTTPRoute"])
def test_history_memory_stays_near_its_byte_limit_even_if_every_version_is_listed(kind: str) -> None:
    limit, stored = 1_000_000, [resource(dataplane(number, 1_000)) for number in range(1_000)]
    # Dataplanes share their equal parts, so the limit is only reached by versions that have none.
    rewritten = [unlike_others(number) for number in range(400)] if kind == "Dataplane" else [long_route()]
    live = LiveView(MemoryStore())
    live.view, live.ready = View.of(stored), True
    live.history = History(live.view, bytes_max=limit)
    tracemalloc.start()
    try:
        for index in range(1, 400):
            changed = rewritten[index % len(rewritten)]
            event = replace(commit(index).events[0], key=Key(*changed.key), value=value_of(changed))
            live.fold(Commit(index, (event,)))
            live.view.list(kind, changed.mesh)
        _, most = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert 0.7 * limit < most < 1.3 * limit


def test_the_insight_of_a_departed_proxy_outlasts_the_window() -> None:
    insight = Resource("DataplaneInsight", "default", "web", version=1)
    history = History(View.of([insight], 1), commits_max=1)
    deletion = Event(2, 1, 0, "", "", "", "", Op.DELETE, Key(*insight.key), None, 1, 0)
    history.append(Commit(2, (deletion,)), view(2))
    for index in (3, 4):
        history.append(commit(index), view(index))
    assert (history.base_index, list(history.departed)) == (3, [insight])
