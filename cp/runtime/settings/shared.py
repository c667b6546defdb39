"""The settings that all replicas of a cluster should have: a replica that joins by token gets them.

With another zone name, for example, a replica would write another zone into the Dataplanes of its proxies.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from cp.runtime.settings.loader import SCHEMA, redact_settings
from cp.runtime.settings.schema import Config

# Settings of the machine: addresses, ports, files, and what the replica itself needs.
_OWN_SECTIONS = ("raft.", "general.", "log.", "diagnostics.", "encryption.", "workers")
_OWN_ENDINGS = ("interface", "port", "Port", "File", "Dir")


def shared_settings(config: Config) -> dict[str, Any]:
    """The shared settings that differ from their defaults, as the tree of a file. Secret ones are omitted, because
    they would be written to the data directory, and shown by `doctor`."""
    present, defaults = flat(redact_settings(config)), flat(redact_settings(Config()))
    return tree_of(
        {path: value for path, value in present.items() if value != defaults[path] and _is_shared(path)}
    )


def host_settings(config: Config) -> list[str]:
    """Return the paths of the secrets and files in use, such as a server's certificate, that every replica needs."""
    defaults = flat(redact_settings(Config()))
    replica_files = [Path(config.raft.tls_dir, f"{config.raft.node_id}.{end}") for end in ("pem", "key")]
    paths = []
    for path, value in flat(redact_settings(config)).items():
        # Each replica has its own directories, and master keys are compared by their IDs.
        if value == defaults[path] or path.startswith(("raft.", "general.workDir", "encryption.")):
            continue
        # A joining replica gets a certificate of the cluster's CA anyway.
        if Path(str(value)) in replica_files:
            continue
        if SCHEMA.settings[path].secret or path.endswith(("File", "Dir", "tokenPath")):
            paths.append(path)
    return paths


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
