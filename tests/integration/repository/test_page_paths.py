"""Every documentation page that the repository names exists, and every page is installed with the package."""

from __future__ import annotations

import re
import subprocess
import tomllib
from collections.abc import Iterator

from tests.support.paths import ROOT

DOCS = ROOT / "docs"
# The lookbehinds skip URLs of other sites, and the virtual environment for MkDocs.
_PATH = re.compile(r"(?<![\w-])(?<!\w/)docs/([\w/.#-]*\w)")
_COMMAND = re.compile(r"raftmesh docs ([a-z][\w/#-]*)")


def references() -> Iterator[tuple[str, str]]:
    """Yield the location and the target, relative to the documentation folder, of each reference in any file."""
    command = ["git", "grep", "--no-index", "--exclude-standard", "-I", "--line-number", "docs"]
    for line in subprocess.check_output(command, cwd=ROOT, text=True).splitlines():
        file, number, text = line.split(":", 2)
        text = text.replace('" / "', "/")  # Join the parts of a pathlib expression.
        for target in _PATH.findall(text) + _COMMAND.findall(text):
            yield f"{file}:{number}", target


def exists(target: str) -> bool:
    """Return whether a file, a folder, a page name or an ADR number exists, with its anchor if it has one."""
    name, _, anchor = target.partition("#")
    if re.fullmatch(r"adr/\d{4}", name):
        return any(DOCS.glob(f"{name}-*.md"))
    candidates = (DOCS / f"{name}.md", DOCS / name / "README.md", DOCS / name)
    path = next((candidate for candidate in candidates if candidate.exists()), None)
    if path is None or not anchor:
        return path is not None
    headings = re.findall(r"^#+ (.+)", path.read_text(), re.MULTILINE)
    return anchor in {re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings}


def test_every_page_that_is_named_anywhere_exists() -> None:
    named = list(references())
    assert len(named) > 100
    assert [f"{location}: {target}" for location, target in named if not exists(target)] == []


def test_only_the_front_page_is_outside_a_folder() -> None:
    assert [page.name for page in DOCS.glob("*.md")] == ["README.md"]


def test_the_package_installs_every_page() -> None:
    installed = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["setuptools"]["data-files"]
    patterns = {pattern for patterns in installed.values() for pattern in patterns}
    assert {f"{page.parent.relative_to(ROOT)}/*.md" for page in DOCS.rglob("*.md")} <= patterns
