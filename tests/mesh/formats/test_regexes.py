"""Regular expressions that RE2 takes, and Python's parser would not, or the other way round."""

from __future__ import annotations

import re

import pytest

from mesh.formats.regexes import fault
from tests.costs import cost_ratio


@pytest.mark.parametrize(
    "pattern",
    [
        "",
        "http_.*",
        r"\pL+",
        r"\p{Greek}",
        "[[:alpha:]]+",
        r"a\z",
        r"\\1",
        "a{1000}",
        "(?i)a",
        "a(?i)b(?U-s:c)",
        "[à-₀]",
    ],
)
def test_what_is_taken(pattern: str) -> None:
    assert fault(pattern) == ""


@pytest.mark.parametrize(
    "pattern", ["[a", "*", "(", "(?=a)", "(?<!a)", r"(a)\1", "a++", "a{1001}", r"\u0041", "a" * 2_000]
)
def test_what_is_refused(pattern: str) -> None:
    assert fault(pattern)


@pytest.mark.parametrize("text", ["[\x01-\uffff]", "[\\u0001-\\uffff]"])
def test_no_pattern_takes_long(text: str) -> None:
    """Python takes milliseconds for each such class."""

    def check(part: str, flags: str = "") -> None:
        re.purge()
        fault(flags + part * (1_000 // len(part)))

    assert cost_ratio(lambda: check(text, "(?i)"), lambda: check("[\x01-\xfe]")) < 10
