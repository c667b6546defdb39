"""Unit tests of dp/envoy/process.py."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from dp.envoy.process import bundled_envoy, command_line
from dp.options import Options

OPTIONS = Options(cp_addresses=("https://a:1",), name="n", mesh="m", concurrency=1, envoy_log_level="off")


def test_the_command_line_has_what_was_asked_for() -> None:
    command = command_line("/envoy", Path("/b.yaml"), OPTIONS)
    assert command[:3] == ["/envoy", "--config-path", "/b.yaml"]
    assert command[-2:] == ["--concurrency", "1"]
    assert "--disable-hot-restart" in command


def test_only_another_envoy_is_told_to_respect_cpu_limits() -> None:
    options = replace(OPTIONS, concurrency=0)
    assert "--cpuset-threads" in command_line("/envoy", Path("/b.yaml"), options)
    assert "--cpuset-threads" not in command_line(bundled_envoy(), Path("/b.yaml"), options)
