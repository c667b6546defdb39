"""Only a sidecar can mark its instance as failing."""

from mesh.naming import FAILING_HEADER
from xds.envoy.draft import Draft
from xds.envoy.messages.failing_instances import mark_responses


def test_the_mark_of_an_application_is_removed_whatever_the_status() -> None:
    draft: Draft = {}
    mark_responses(draft)
    unconditional, _ = str(draft).split("if status", 1)
    assert f'headers:remove("{FAILING_HEADER}")' in unconditional
