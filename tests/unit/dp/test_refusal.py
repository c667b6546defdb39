"""When the runner takes Envoy's refused streams for a refusal of the proxy."""

from pathlib import Path

import pytest

from dp.envoy.log_file import Tail
from dp.envoy.refusal import Refusals


@pytest.mark.parametrize(
    ("seconds", "refused"),
    [
        ("r....", "     "),  # the stream ended with its old token, and the control planes are away
        ("RRccc", "     "),  # one replica lacked the key
        ("rr...", "  !!!"),
        ("rrrcrc.ccccccc.", "  !!!!!!!!!!!  "),
        ("rrrcccccrcccccr", "  !!!!!!!!!!!!!"),  # each stream is refused when its registration fails
        ("rccr..", "      "),
    ],
)
def test_repeated_xds_rejections_are_reported_until_a_stream_stays_open(seconds: str, refused: str) -> None:
    """One letter a second. r: a stream was refused. c: one is open. R: both."""
    refusals, found = Refusals(), ""
    for now_s, letter in enumerate(seconds):
        refusals.observe(["!"] if letter in "rR" else [], letter in "cR", now_s)
        found += refusals.reason or " "
    assert found == refused


def test_log_tail_returns_only_new_complete_lines(tmp_path: Path) -> None:
    path = tmp_path / "log"
    path.write_text("of a former Envoy\n")
    tail = Tail(path)
    path.write_text("of a former Envoy\na\nb")
    assert (tail.read(), tail.read()) == ("a\n", "")
    path.write_text("c\n")
    assert tail.read() == "c\n"
