"""The mesh that the tests of one file share."""

from tests.support.policies.fixtures import directory, mesh, started
from tests.support.policies.namespace import namespace

__all__ = ["directory", "mesh", "namespace", "started"]
