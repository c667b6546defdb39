"""The example of each kind that users can write, as a document."""

import yaml

from mesh.registry import KINDS


def examples() -> dict[str, dict]:
    """Return new documents for the mesh "default", by kind."""
    return {
        kind.name: {"type": kind.name, **yaml.safe_load(kind.example)}
        | ({"mesh": "default"} if kind.scope == "mesh" else {})
        for kind in KINDS.values()
        if kind.example
    }
