"""The mesh of the tests of identities."""

from tests.support.identity.fixtures import world

__all__ = ["world"]
