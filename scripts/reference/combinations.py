"""The page of the combinations of features, from the dimensions and rules in tests/pairwise."""

from collections.abc import Collection, Iterable

from tests.pairwise import covering
from tests.pairwise.dimensions import DIMENSIONS, POLICIES, Value
from tests.pairwise.limits import RULES
from tests.pairwise.rules import Rule, fields

_INTRODUCTION = """\
# Combinations of features

Each pair of these values that no row below excludes is
[tested with real Envoys and requests](../development/faults.md#pairwise-tests)."""
_UNSUPPORTED = """\
## Not supported

These can be written, but do not work. The write is refused, or its response has a warning with this text."""
_IMPOSSIBLE = """\
## Not applicable

These do not exist, or no request can show their effect."""


def table(head: Iterable[str], rows: Iterable[Iterable[str]]) -> str:
    """Return a Markdown table."""
    head = list(head)
    return "\n".join(f"| {' | '.join(row)} |" for row in [head, ["---"] * len(head), *rows])


def _values(name: str, values: Collection[Value]) -> str:
    chosen = [each for each in DIMENSIONS[name] if each in values]
    if name != "policy":
        return ", ".join(map(str, chosen))
    whole = [field for field in ("to", "from", "rules", "default") if fields(field) <= set(chosen)]
    if fields(*whole) == set(chosen) != set(POLICIES):
        return f"any with {', '.join(f'`{each}`' for each in whole)}"
    kinds = {
        kind: [each.field for each in POLICIES if each.kind == kind and each in values]
        for kind, _ in POLICIES
    }
    return ", ".join(f"{kind} (`{'`, `'.join(used)}`)" for kind, used in kinds.items() if used)


def _combination(rule: Rule) -> str:
    names = (name for name in DIMENSIONS if name in rule.values)
    return "<br>".join(f"**{name.replace('_', ' ')}:** {_values(name, rule.values[name])}" for name in names)


def page() -> list[str]:
    """The paragraphs of the page."""
    dimensions = ((name.replace("_", " "), _values(name, values)) for name, values in DIMENSIONS.items())
    unsupported = ((_combination(each), each.reason, f"`{each.says}`") for each in RULES if each.says)
    impossible = ((_combination(each), each.reason) for each in RULES if not each.says)
    of_kuma = ", ".join(sorted(map(str, covering.OF_KUMA)))
    of_kubernetes = ", ".join(sorted(map(str, covering.OF_KUBERNETES)))
    return [
        _INTRODUCTION,
        table(("dimension", "values"), dimensions),
        f"Only tested where the programs of Kuma are given: {of_kuma}. Only with a cluster: {of_kubernetes}.",
        _UNSUPPORTED,
        table(("combination", "reason", "text"), unsupported),
        _IMPOSSIBLE,
        table(("combination", "reason"), impossible),
    ]
