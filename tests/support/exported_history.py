"""The history of a cluster, in a form that can be compared across an upgrade."""

import json

EXPORT = "raftmesh history --all -o jsonl"
_FIELDS = ("index", "time", "op", "type", "mesh", "name", "previousVersion", "actor", "reason", "requestId")


def events_in(exported: str) -> set[tuple[str | int, ...]]:
    """Return who changed what, when and why, for each event in the output of EXPORT."""
    events = [json.loads(line) for line in exported.splitlines()]
    # Otherwise a comparison could not fail.
    assert events, exported
    return {tuple(event[field] for field in _FIELDS) for event in events}
