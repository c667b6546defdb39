"""The settings that all replicas of a cluster should have: a replica that joins by token gets them.

With another zone name, for example, a replica would write another zone into the Dataplanes of its proxies.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from cp.runtime.settings.loader import SCHEMA, redact_settings
from cp.runtime.settings.schema import Config

# Settings of the machine: addresses, ports, files, and what the replica itself needs.
_OWN_SECTIONS = ("raft.", "general.", "log.", "diagnostics.", "encryption.", "workers")
_OWN_ENDINGS = ("interface", "port", "Port", "File", "Dir")


def shared_settings(config: Config) -> dict[str, Any]:
    """The shared settings that differ from their defaults, as the tree of a file. Secret ones are omitted, because
    the response to a joining replica is not encrypted."""
    present, defaults = flat(redact_settings(config)), flat(redact_settings(Config()))
    return tree_of(
        {path: value for path, value in present.items() if value != defaults[path] and _is_shared(path)}
    )


def _is_shared(path: str) -> bool:
    return not (path.startswith(_OWN_SECTIONS) or path.endswith(_OWN_ENDINGS) or SCHEMA.settings[path].secret)


def flat(tree: Mapping[str, Any], prefix: str = "") -> dict[str, Any]:
    """Return the settings in a tree, by path; names that are no settings are omitted."""
    flattened: dict[str, Any] = {}
    for name, value in tree.items():
        path = prefix + name
        if path in SCHEMA.settings:
            flattened[path] = value
        elif isinstance(value, Mapping):
            flattened |= flat(value, path + ".")
    return flattened


def tree_of(settings: Mapping[str, Any]) -> dict[str, Any]:
    """Settings by path, as the tree of a file."""
    tree: dict[str, Any] = {}
    for path, value in sorted(settings.items()):
        *sections, name = path.split(".")
        node = tree
        for section in sections:
            node = node.setdefault(section, {})
        node[name] = value
    return tree
