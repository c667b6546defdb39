"""The bundled Envoy is found whatever another package has done to the package `envoy`."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from dp.envoy.process import bundled_envoy, find_envoy


def test_the_package_envoy_is_not_imported(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "envoy", None)  # importing it now fails
    assert Path(find_envoy("")).is_file()


def test_a_name_is_looked_up_in_the_path(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", str(Path(bundled_envoy()).parent))
    assert find_envoy("envoy") == bundled_envoy()
