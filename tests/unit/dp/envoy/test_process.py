"""Unit tests of dp/envoy/process.py."""

from __future__ import annotations

from pathlib import Path

from dp.envoy.process import command_line
from dp.options import Options

OPTIONS = Options(cp_addresses=("https://a:1",), name="n", mesh="m", concurrency=1, envoy_log_level="off")


def test_the_command_line_has_what_was_asked_for() -> None:
    command = command_line("/envoy", Path("/b.yaml"), OPTIONS)
    assert command[:3] == ["/envoy", "--config-path", "/b.yaml"]
    assert command[-2:] == ["--concurrency", "1"]
    assert "--disable-hot-restart" in command
