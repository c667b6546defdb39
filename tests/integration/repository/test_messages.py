"""Messages recommend this project's own command."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator

from tests.support.paths import ROOT

PACKAGES = ("cp", "dp", "kds", "mesh", "raftmesh", "raftstore", "xds")
_RECOMMENDED = re.compile(r"(?:kumactl|kuma-dp|kuma-cp) [a-z]+")
# Its keys are the commands of Kuma.
EXEMPT = ROOT / "raftmesh/cli/kuma/verdicts.py"
_DOCUMENTED = ast.Module | ast.ClassDef | ast.FunctionDef | ast.AsyncFunctionDef


def strings(tree: ast.AST) -> Iterator[ast.Constant]:
    """All strings of a module except its docstrings."""
    documentation = {
        id(node.body[0].value)
        for node in ast.walk(tree)
        if isinstance(node, _DOCUMENTED) and node.body and isinstance(node.body[0], ast.Expr)
    }
    for node in ast.walk(tree):
        if isinstance(node, ast.Constant) and isinstance(node.value, str) and id(node) not in documentation:
            yield node


def test_no_message_recommends_a_command_of_kuma() -> None:
    found = [
        f"{path.relative_to(ROOT)}:{each.lineno}: {each.value[:80]!r}"
        for package in PACKAGES
        for path in sorted((ROOT / package).rglob("*.py"))
        if path != EXEMPT
        for each in strings(ast.parse(path.read_text()))
        if _RECOMMENDED.search(str(each.value))
    ]
    assert not found, "\n".join(found)
