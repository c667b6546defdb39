"""The difference between two configurations as RFC 6902 operations: `add`, `remove`, and `test` if requested.

A changed value is removed and added, so that the operations can be reverted. Elements of lists are aligned by the
longest common subsequence. Between two aligned elements the others are compared in pairs, and the surplus of one side
is removed, or added in reverse order at one index, so that applying the operations in order gives the target.
"""

from collections.abc import Iterator, Sequence
from typing import Any

type Operation = dict[str, Any]


# Size up to which two lists are compared completely; in longer ones only equal beginnings and ends are aligned.
ALIGNED_MAX = 250_000


def diff(before: Any, after: Any, *, tested: bool = False) -> list[Operation]:
    """Return the operations that turn `before` into `after`, sorted by path, removals first.

    Args:
        tested: Whether to add a `test` before each removal, as Kuma does.
    """
    ordered = sorted(operations(before, after), key=lambda found: (found["path"], found["op"] == "add"))
    return ordered if not tested else [step for operation in ordered for step in _with_test(operation)]


def _with_test(operation: Operation) -> Iterator[Operation]:
    if operation["op"] == "remove":
        yield operation | {"op": "test"}
    yield operation


def operations(before: Any, after: Any) -> list[Operation]:
    """Return the JSON Patch operations that turn `before` into `after`, in the order in which they must be applied."""
    return list(_compare(before, after, ""))


def _compare(before: Any, after: Any, path: str) -> Iterator[Operation]:
    if isinstance(before, dict) and isinstance(after, dict):
        yield from _compare_objects(before, after, path)
    elif isinstance(before, list) and isinstance(after, list):
        yield from _compare_lists(before, after, path)
    elif before != after or type(before) is not type(after):
        yield {"op": "remove", "path": path, "value": before}
        yield {"op": "add", "path": path, "value": after}


def _compare_objects(before: dict[str, Any], after: dict[str, Any], path: str) -> Iterator[Operation]:
    for key in sorted({*before, *after}):
        inner = f"{path}/{escape_key(key)}"
        if key not in after:
            yield {"op": "remove", "path": inner, "value": before[key]}
        elif key not in before:
            yield {"op": "add", "path": inner, "value": after[key]}
        else:
            yield from _compare(before[key], after[key], inner)


def escape_key(key: str) -> str:
    """Escape an object key for use in a JSON pointer (RFC 6901)."""
    return key.replace("~", "~0").replace("/", "~1")


def _compare_lists(before: list[Any], after: list[Any], path: str) -> Iterator[Operation]:
    i = j = 0
    for at, to in [*_aligned(before, after), (len(before), len(after))]:
        pairs = min(at - i, to - j)
        for k in range(pairs):
            yield from _compare(before[i + k], after[j + k], f"{path}/{j + k}")
        for gone in before[i + pairs : at]:
            yield {"op": "remove", "path": f"{path}/{j + pairs}", "value": gone}
        for come in reversed(after[j + pairs : to]):
            yield {"op": "add", "path": f"{path}/{j + pairs}", "value": come}
        i, j = at + 1, to + 1


def _aligned(before: Sequence[Any], after: Sequence[Any]) -> list[tuple[int, int]]:
    """The index pairs of a longest common subsequence, in order. For long lists: of equal beginnings and ends only."""
    if len(before) * len(after) > ALIGNED_MAX:
        start, end = equal_ends(before, after)
        tail = [(len(before) - n, len(after) - n) for n in range(end, 0, -1)]
        return [(n, n) for n in range(start)] + tail
    width = len(after) + 1
    lengths = [[0] * width for _ in range(len(before) + 1)]
    for i in range(len(before) - 1, -1, -1):
        for j in range(len(after) - 1, -1, -1):
            if before[i] == after[j]:
                lengths[i][j] = lengths[i + 1][j + 1] + 1
            else:
                lengths[i][j] = max(lengths[i + 1][j], lengths[i][j + 1])
    pairs = []
    i = j = 0
    while i < len(before) and j < len(after):
        if before[i] == after[j]:
            pairs.append((i, j))
            i, j = i + 1, j + 1
        elif lengths[i + 1][j] >= lengths[i][j + 1]:
            i += 1
        else:
            j += 1
    return pairs


def equal_ends(before: Sequence[Any], after: Sequence[Any]) -> tuple[int, int]:
    """Return how many elements are equal at the beginning of two lists, and how many others at their end."""
    common, start, end = min(len(before), len(after)), 0, 0
    while start < common and before[start] == after[start]:
        start += 1
    while end < common - start and before[-1 - end] == after[-1 - end]:
        end += 1
    return start, end
