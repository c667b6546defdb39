"""The mesh that the tests of one file share."""

from tests.support.policies.fixtures import directory, mesh, started

__all__ = ["directory", "mesh", "started"]
