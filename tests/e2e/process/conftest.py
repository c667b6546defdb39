"""Fixtures of the tests with real replicas."""

from tests.support.process.fixtures import _without_tokens, api, cluster, mesh, pytest_runtest_makereport

__all__ = ["_without_tokens", "api", "cluster", "mesh", "pytest_runtest_makereport"]
