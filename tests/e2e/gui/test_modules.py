"""The pure modules of the page, called in the browser."""

from __future__ import annotations

import random
from collections.abc import AsyncIterator, Awaitable, Callable
from itertools import combinations
from typing import Any

import pytest
import pytest_asyncio

from cp.net.request_body import parse_yaml
from mesh.documents.json_schema import document_schema
from mesh.registry import KINDS
from tests.support.gui.chromium import chromium
from tests.support.gui.visitor import MARKS
from tests.support.paths import ROOT

pytestmark = [*MARKS, pytest.mark.asyncio(loop_scope="module")]
UI = ROOT / "cp" / "ui"
ORIGIN = "http://127.0.0.1/"
Evaluate = Callable[[str, str, Any], Awaitable[Any]]
TWO_DOCUMENTS = """---
type: Mesh
name: a
---
type: MeshTimeout
labels:
  kuma.io/origin: zone
spec:
  to:
  - targetRef: {kind: Mesh}
  # a comment

  - targetRef:
      kind: Mesh
    default:
      idleTimeout: 1s
"""


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def evaluate() -> AsyncIterator[Evaluate]:
    """Evaluates an expression in which `m` is a module and `x` an argument."""
    async with chromium() as browser:
        page = await browser.new_page()
        await page.route(ORIGIN, lambda route: route.fulfill(body="", content_type="text/html"))
        await page.route(
            "**/*.js", lambda route: route.fulfill(path=UI / route.request.url.removeprefix(ORIGIN))
        )
        await page.goto(ORIGIN)
        yield lambda module, expression, x: page.evaluate(
            f"x => import('/{module}.js').then(m => {expression})", x
        )


async def test_the_control_plane_reads_the_yaml_of_the_page_as_what_it_was(evaluate: Evaluate) -> None:
    texts = [
        "",
        "no",
        "Null",
        "~",
        "1",
        "1e3",
        "0x1f",
        "1.5",
        "12:30",
        "2026-01-01",
        "a: b",
        "a #b",
        "a:",
        "*",
        "- a",
    ]
    texts += [
        "5s",
        "10.0.0.1",
        "spiffe://a/b",
        "two\nlines\n",
        ' "\\ ',
        "é→🙂",
        "{{ .Name }}",
        "a\x85b\u2028 c\x7f",
    ]
    value = {
        "texts": texts,
        "keys": dict.fromkeys(texts, 1),
        "nested": [[1, [0.5]], {}, [], {"a": [None, True]}],
    }
    assert await parse_yaml((await evaluate("core/format", "m.toYaml(x)", value)).encode()) == [value]


@pytest.mark.parametrize(
    ("document", "field", "line"),
    [
        (0, "name", 2),
        (1, "name", -1),
        (1, 'labels["kuma.io/origin"]', 6),
        (1, "spec.to[0].targetRef.kind", 9),
        (1, "spec.to[0].default", 9),
        (1, "spec.to[1].targetRef.kind", 13),
        (1, "spec.to[1].default.idleTimeout", 15),
    ],
)
async def test_a_fault_finds_its_line(evaluate: Evaluate, document: int, field: str, line: int) -> None:
    assert (
        await evaluate(
            "edit/outline", "m.lineOf(m.outline(x[0]), x[1], x[2])", [TWO_DOCUMENTS, document, field]
        )
        == line
    )


@pytest.mark.parametrize(
    ("typed", "labels"),
    [
        ("      ", ["connectionTimeout", "http"]),
        ("  - ", ["targetRef", "default"]),
        ("  - targetRef:\n      kind: meshe", ["MeshExternalService"]),
        ("  - targetRef:\n      kind: Mesh", []),
        ("  - targetRef:\n      name: ", ["web"]),
        ("cre", []),
    ],
)
async def test_completion_follows_the_schema(evaluate: Evaluate, typed: str, labels: list[str]) -> None:
    call = "m.completions(x[0], x[0].length, {services: ['web'], schemaOf: kind => x[1][kind]}).items"
    schemas = {"MeshTimeout": document_schema(KINDS["MeshTimeout"])}
    assert [
        each["label"] for each in await evaluate("edit/completion", call, [TWO_DOCUMENTS + typed, schemas])
    ] == labels


@pytest.mark.parametrize("count", [0, 10, 80])
async def test_services_neither_overlap_nor_move_with_the_order_of_calls(
    evaluate: Evaluate, count: int
) -> None:
    chance = random.Random(count)
    nodes = [{"id": f"s{n}", "zone": chance.choice(["east", "west", ""])} for n in range(30)]
    calls = [{"id": f"c{n}", "from": chance.choice(nodes), "to": chance.choice(nodes)} for n in range(count)]
    call = (
        "[m.layout(...x)].map(l => [[...l.places.values()].map(p => [p.x, p.y]), [...l.curves], m.NODE])[0]"
    )
    places, curves, size = found = await evaluate("map/layout", call, [nodes, calls])
    assert found == await evaluate("map/layout", call, [nodes[::-1], calls[::-1]])
    assert len(curves) == count and "NaN" not in str(curves)
    assert all(
        abs(a[0] - b[0]) > size["width"] or abs(a[1] - b[1]) > size["height"]
        for a, b in combinations(places, 2)
    )
