"""The runner has what Envoy has: no more, and no less."""

import pytest

from dp.cache.mirror import UNKNOWN_VERSION, Mirror, Replay, Resources
from tests.support.dp.cache.messages import Request, Response, accept, request, response, versions_in
from xds.types import FILTER, LISTENER, ROUTE, SECRET


@pytest.fixture
def resources() -> Resources:
    found: Resources = {}
    accept(Mirror(found), LISTENER, a="1", b="1")
    accept(Mirror(found), SECRET, own="1")
    return found


def test_an_xds_response_is_cached_only_after_envoy_acks_it(resources: Resources) -> None:
    mirror = Mirror(resources)
    mirror.response(response(LISTENER, "b", a="2"))
    assert (versions_in(resources), mirror.changes) == ({"a": "1", "b": "1", "own": "1"}, 0)
    mirror.request(request(LISTENER, response_nonce="1"))
    mirror.request(request(SECRET, resource_names_unsubscribe=["own"]))
    assert (versions_in(resources), mirror.changes) == ({"a": "2"}, 3)


@pytest.mark.parametrize(("error", "a"), [("Error adding/updating listener(s) b: no", "2"), ("", "1")])
def test_resources_rejected_by_envoy_are_not_cached(resources: Resources, error: str, a: str) -> None:
    mirror = Mirror(resources)
    mirror.response(response(LISTENER, a="2", b="2"))
    mirror.request(request(LISTENER, response_nonce="1", error_detail={"code": 13, "message": error}))
    mirror.prune()
    assert versions_in(resources) == {"a": a, "b": "1", "own": "1"}


def test_only_resources_missing_from_the_cache_are_requested_again(resources: Resources) -> None:
    sent = Mirror(resources).request(
        request(LISTENER, initial_resource_versions={"a": "1", "b": "2", "c": "1"})
    )
    assert Request.FromString(sent).initial_resource_versions == {
        "a": "1",
        "b": UNKNOWN_VERSION,
        "c": UNKNOWN_VERSION,
    }


def test_stale_cache_entries_are_pruned_after_the_first_control_plane_response(resources: Resources) -> None:
    mirror = Mirror(resources)
    mirror.request(request(LISTENER))
    mirror.prune()
    assert set(resources[LISTENER]) == {"a", "b"}
    accept(mirror, LISTENER, a="1")
    mirror.prune()
    assert set(resources[LISTENER]) == {"a"}


def test_cache_replay_sends_only_resources_missing_from_envoy(resources: Resources) -> None:
    replay = Replay(resources)

    def respond(type_url: str, **fields: object) -> tuple[list[str], list[str]]:
        found = Response.FromString(replay.respond(request(type_url, **fields)))
        return [each.name for each in found.resources], list(found.removed_resources)

    assert respond(LISTENER, initial_resource_versions={"a": "newer", "c": "1"}) == (["b"], [])
    assert replay.respond(request(LISTENER, response_nonce="cache")) is None
    assert respond(SECRET, resource_names_subscribe=["own", "missing"]) == (["own"], [])
    assert respond(ROUTE, resource_names_subscribe=["missing"]) == ([], ["missing"])


@pytest.mark.parametrize("subscribes_first", [False, True])
def test_a_listener_update_is_cached_only_once_its_ecds_filters_are_acked(
    resources: Resources, subscribes_first: bool
) -> None:
    mirror = Mirror(resources)
    mirror.response(response(LISTENER, body=b"a/tcp new/tcp", a="2", new="1"))
    requests = [
        request(LISTENER, response_nonce="1"),
        request(FILTER, resource_names_subscribe=["a/tcp", "new/tcp"]),
    ]
    for message in reversed(requests) if subscribes_first else requests:
        mirror.request(message)
    assert versions_in(resources) == {"a": "1", "b": "1", "own": "1"}
    accept(mirror, FILTER, body=b"", **{"a/tcp": "1"})
    assert versions_in(resources) == {"a": "2", "a/tcp": "1", "b": "1", "own": "1"}


def test_a_listener_is_evicted_from_the_cache_if_envoy_rejects_its_ecds_filter(resources: Resources) -> None:
    """Envoy ends the former listener when it rejects a filter of the new one."""
    mirror = Mirror(resources)
    accept(mirror, LISTENER, body=b"a/tcp", a="2")
    accept(mirror, FILTER, body=b"", **{"a/tcp": "1"})
    accept(mirror, LISTENER, body=b"a/http", a="3")
    mirror.request(request(FILTER, resource_names_subscribe=["a/http"], resource_names_unsubscribe=["a/tcp"]))
    assert versions_in(resources) == {"b": "1", "own": "1"}


def test_an_inbound_listener_is_cached_only_once_its_shared_ecds_filter_is_acked(
    resources: Resources,
) -> None:
    listener, part = "inbound:10.0.0.1:80", "inbound::80/tcp"
    mirror = Mirror(resources)
    mirror.request(request(FILTER, resource_names_subscribe=[part]))
    accept(mirror, LISTENER, body=part.encode(), **{listener: "1"})
    assert listener not in versions_in(resources)
    accept(mirror, FILTER, body=b"", **{part: "1"})
    assert listener in versions_in(resources)
