"""The files, tests and make targets that the documentation names exist, and it states every guarantee."""

import ast
import re
from functools import cache
from pathlib import Path

import pytest

from chaos import guarantees
from chaos.hostile import promises as security_promises
from chaos.outages import promises as outage_promises
from tests.support.documents import for_each
from tests.support.paths import ROOT
from tests.support.release_suite import prefixes_by_subject

DOCUMENTS = sorted(
    [ROOT / "README.md", ROOT / "SECURITY.md", ROOT / "CONTRIBUTING.md", *(ROOT / "docs").rglob("*.md")],
    key=str,
)
FOLDERS = (
    "bench",
    "chaos",
    "compose",
    "cp",
    "docs",
    "dp",
    "kds",
    "kube",
    "mesh",
    "observe",
    "raftmesh_api",
    "raftmesh_base",
    "raftstore",
    "requirements",
    "scripts",
    "tests",
    "xds",
)
SOURCES = {".py", ".md", ".sh", ".yml", ".txt", ".c"}
DESIGN = ROOT / "docs/design/README.md"
GUARANTEES = ROOT / "docs/design/guarantees.md"


def quoted(document: Path) -> list[str]:
    """Inline code of a document."""
    return re.findall(r"`([^`\n]+)`", document.read_text())


def is_path(name: str) -> bool:
    """Whether it is a path of this repository, without a placeholder in capitals."""
    inside = name.split("/")[0] in FOLDERS and re.fullmatch(r"[\w./-]+/[\w./-]*", name)
    return bool(inside) and not re.search(r"\b[A-Z]{3,}\b", name.removesuffix("README.md"))


@cache
def function_files() -> dict[str, list[str]]:
    """Test function -> the files that define it."""
    found: dict[str, list[str]] = {}
    for path in sorted((ROOT / "tests").rglob("test_*.py")):
        for node in ast.walk(ast.parse(path.read_text())):
            if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef) and node.name.startswith("test_"):
                found.setdefault(node.name, []).append(str(path.relative_to(ROOT)))
    return found


def rows(document: Path, heading: str) -> dict[str, str]:
    """First cell -> the whole line, of the table whose first line holds `heading`."""
    lines = iter(document.read_text().splitlines())
    for line in lines:
        if line.startswith("|") and heading in line:
            break
    next(lines)
    found = {}
    for line in lines:
        if not line.startswith("|"):
            break
        found[line.split("|")[1].strip()] = line
    return found


@pytest.mark.slow
@for_each(DOCUMENTS)
def test_files_and_tests_that_a_document_names_exist(document: Path) -> None:
    missing = []
    for name in quoted(document):
        if re.fullmatch(r"test_\w+", name):
            if name not in function_files():
                missing.append(name)
        elif test := re.fullmatch(r"(tests/\S+\.py)::(\w+)(\[\S+\])?", name):
            if test[1] not in function_files().get(test[2], ()):
                missing.append(name)
        elif name.startswith("scenarios/") or re.fullmatch(r"\w+\.txt", name):
            if not list((ROOT / "tests/fixtures/raft-scenarios").rglob(name.removeprefix("scenarios/"))):
                missing.append(name)
        elif is_path(name) and not ((ROOT / name).exists() or (ROOT / f"{name}.py").exists()):
            missing.append(name)
    assert missing == []


def test_files_referenced_in_comments_exist() -> None:
    """In code, scripts and compose files: a renamed module leaves its old name behind there, too."""
    sources = [path for folder in FOLDERS for path in (ROOT / folder).rglob("*") if path.suffix in SOURCES]
    folders = "|".join(FOLDERS)
    pattern = re.compile(rf"(?<![\w/.-])(?:{folders})/[\w./-]+\.(?:py|md|txt|sh|yml|c|bin)\b")
    missing = {
        f"{path.relative_to(ROOT)}: {name}"
        for path in [*sources, ROOT / "Makefile", ROOT / "pyproject.toml"]
        for name in pattern.findall(path.read_text())
        if not (ROOT / name).exists()
    }
    assert missing == set()


@for_each(DOCUMENTS)
def test_links_lead_somewhere(document: Path) -> None:
    links = re.findall(r"\]\(([^)#\s]+)(?:#[^)\s]*)?\)", document.read_text())
    dead = [link for link in links if "://" not in link and not (document.parent / link).exists()]
    assert dead == []


def documented_guarantees() -> set[str]:
    tables = re.findall(r"(?m)^\| name \| guarantee .*\n(?:\|.*\n)+", GUARANTEES.read_text())
    return set(re.findall(r"(?m)^\| ([A-Z]\w+) \|", "".join(tables)))


def test_every_guarantee_that_a_validator_checks_is_documented() -> None:
    """Users can only rely on a guarantee that is documented."""
    checked = {*guarantees.GUARANTEES, "Linearizable", "Audited"}
    for module in (security_promises, outage_promises):
        checked |= {name for name, error in vars(module).items() if isinstance(error, type)}
    assert checked - documented_guarantees() == {"Violation"}


def test_every_guarantee_and_start_page_has_tests_in_the_release_suite() -> None:
    pages = {page.name for page in (ROOT / "docs/start").glob("*.md")}
    suite = prefixes_by_subject(ROOT)
    assert (documented_guarantees() | pages) - suite.keys() == set()
    for prefixes in suite.values():
        for prefix in prefixes:
            path, _, function = prefix.partition("[")[0].partition("::")
            assert f"def {function}" in (ROOT / path).read_text(), prefix


def test_the_where_to_find_it_table_names_existing_files_and_definitions() -> None:
    answers = rows(DESIGN, "| question |")
    assert answers
    for question, row in answers.items():
        path, *names = re.findall(r"`([^`]+)`", row)
        assert names, question
        defined = set(
            re.findall(r"^ *(?:class|def|async def) (\w+)", (ROOT / path).read_text(), re.MULTILINE)
        )
        assert set(names) <= defined, question


def test_make_targets_that_a_document_names_exist() -> None:
    known = set(re.findall(r"^([\w-]+):", (ROOT / "Makefile").read_text(), re.MULTILINE))
    for document in DOCUMENTS:
        named = set(re.findall(r"`make ([\w-]+)", document.read_text()))
        assert named <= known, document
