"""Writes the pages, and deletes those that are no longer made."""

import json
from pathlib import Path

from raftmesh.cli import SUMMARIES_PATH, root
from scripts.reference import (
    chart,
    combinations,
    commands,
    confinement,
    differences,
    kinds,
    kuma_flags,
    labels,
    limits,
    problem_codes,
    rights,
    settings,
)

FOLDER = Path(__file__).parents[2] / "docs/reference"
COMMAND = "python -m scripts.reference"
_INDEX = """\
# Reference

- [Settings](settings.md) of the control plane
- [Values](chart-values.md) of the Helm chart
- [Commands](commands.md) and their flags
- [Problem codes](problem-codes.md), with their remedies and where they are reported
- [Labels and annotations](annotations.md) on Kubernetes
- [Who may use which path](rights.md) of the HTTP API
- [Who may set each field](confinement.md), and whom it may affect
- [Combinations of features](combinations.md), and those that are not supported
- [Known differences](differences.md) from running without a mesh, and all limits and timeouts
- [Flags and variables of kumactl and kuma-dp](kuma-flags.md), and what raftmesh does with them
- The kinds of resources, with all their fields. `raftmesh lint` also checks the rules between fields, and
  `GET /_schemas/KIND` has the JSON Schema for an editor."""


def pages() -> dict[Path, str]:
    """The text of each page, of each generated file of the chart, and of the recorded help."""
    made = {
        "README.md": [_INDEX, kinds.index()],
        "settings.md": settings.page(),
        "chart-values.md": chart.page(),
        "problem-codes.md": problem_codes.page(),
        "commands.md": commands.page(),
        "annotations.md": labels.page(),
        "confinement.md": confinement.page(),
        "combinations.md": combinations.page(),
        "differences.md": differences.page(),
        "kuma-flags.md": kuma_flags.page(),
        "rights.md": rights.page(),
    }
    note = f"<!-- Made from the declarations by `{COMMAND}`. Do not edit. -->"
    by_path = {FOLDER / name: paragraphs for name, paragraphs in (made | kinds.pages()).items()}
    summaries = {name: command.short_help for name, command in root.commands.items()}
    return (
        chart.files(COMMAND)
        | {SUMMARIES_PATH: json.dumps(summaries, indent=2) + "\n"}
        | {limits.PAGE: limits.page()}
        | {
            path: "\n\n".join(filter(None, [note, *paragraphs])) + "\n"
            for path, paragraphs in by_path.items()
        }
    )


if __name__ == "__main__":
    wanted = pages()
    for path in set(FOLDER.rglob("*.md")) - set(wanted):
        path.unlink()
    for path, text in wanted.items():
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
