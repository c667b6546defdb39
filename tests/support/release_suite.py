"""The release suite: the tests that must pass on a release candidate's own product code."""

import re
import subprocess
from pathlib import Path

import yaml

SUITE = "tests/release-suite.yaml"
FIXES = "tests/release-fixes.txt"
# Any other path counts as product code, so that a new folder cannot be forgotten.
_NOT_PRODUCT = ("tests", "chaos", "bench", "docs", "changelog.d", ".ci", ".github", "*.md")


def prefixes_by_subject(root: Path) -> dict[str, list[str]]:
    """Return the beginnings of the suite's node IDs, by the guarantee, page or feature that they test."""
    prefixes = {}
    for subjects, entries in yaml.safe_load((root / SUITE).read_text()).items():
        for subject in subjects.split(", "):
            prefixes[subject] = [f"tests/{entry}" for entry in entries]
    return prefixes


def candidate_commits(root: Path) -> list[str]:
    """Return the commits whose results count for HEAD, newest first.

    Their product code is that of HEAD, except for later fixes whose hashes FIXES lists.
    """
    fixes = root / FIXES
    text = fixes.read_text() if fixes.exists() else ""
    listed_fixes = tuple(re.findall(r"(?m)^[0-9a-f]{8,40}\b", text))
    product_changes = set(_history(root, ".", *(f":!{path}" for path in _NOT_PRODUCT)))
    commits = []
    for commit in _history(root):
        commits.append(commit)
        if commit in product_changes and not commit.startswith(listed_fixes):
            break
    return commits


def _history(root: Path, *paths: str) -> list[str]:
    # A commit of a merged branch may be missing product changes of the main line.
    command = ["git", "rev-list", "--first-parent", "HEAD", "--", *paths]
    return subprocess.check_output(command, cwd=root, text=True).split()
