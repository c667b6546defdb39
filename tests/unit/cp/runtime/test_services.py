"""The registry of a worker's services."""

from __future__ import annotations

import pytest

from cp.runtime.services import Services


class Default:
    pass


class Replacement(Default):
    pass


def test_an_earlier_subclass_replaces_the_default() -> None:
    replacement = Replacement()
    services = Services(replacement, Default())
    assert services.get(Default) is services.get(Replacement) is replacement


def test_a_missing_service_is_named() -> None:
    with pytest.raises(LookupError, match="this worker has no Replacement"):
        Services(Default()).get(Replacement)


def test_an_object_is_created_once_for_each_worker() -> None:
    services = Services()
    assert services.get_or_create(Default) is services.get_or_create(Default)
    assert services.get_or_create(Default) is not Services().get_or_create(Default)
