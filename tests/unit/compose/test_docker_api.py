"""Unit tests of raftmesh/compose/docker_api.py."""

from __future__ import annotations

from raftmesh.compose.docker_api import version_for


def test_an_engine_is_spoken_to_in_a_version_that_it_knows() -> None:
    assert version_for({"ApiVersion": "1.41", "MinAPIVersion": "1.12"}) == "/v1.41"
    assert version_for({"ApiVersion": "1.52", "MinAPIVersion": "1.44"}) == "/v1.44"
    assert version_for({}) == "/v1.41"
