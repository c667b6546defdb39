"""All kinds: by name, by URL path, and by the names used on the command line."""

from __future__ import annotations

import pkgutil
from collections.abc import Callable, Mapping
from importlib import import_module
from operator import attrgetter
from types import MappingProxyType

import mesh.kinds
from mesh.kinds.base import Kds, Kind, PolicyKind

__all__ = [
    "KINDS",
    "POLICY_KINDS",
    "ROUTE_KINDS",
    "Kds",
    "Kind",
    "PolicyKind",
    "kind_by_arg",
    "kind_by_path",
    "policies_with",
]


def _declared() -> list[Kind]:
    """Import the modules of mesh/kinds, and return the kinds that they declare, sorted by name."""
    modules = pkgutil.walk_packages(mesh.kinds.__path__, "mesh.kinds.")
    values = (value for module in modules for value in vars(import_module(module.name)).values())
    return sorted({value for value in values if isinstance(value, Kind)}, key=attrgetter("name"))


_ALL = _declared()

KINDS: Mapping[str, Kind] = MappingProxyType({kind.name: kind for kind in _ALL})
"""Every kind by its name, sorted by name."""

_POLICIES = [kind for kind in _ALL if isinstance(kind, PolicyKind)]

POLICY_KINDS: Mapping[str, PolicyKind] = MappingProxyType(
    {kind.name: kind for kind in sorted(_POLICIES, key=attrgetter("order"))}
)
"""Every policy by its name, in the order in which policies are applied."""


def policies_with(fact: Callable[[PolicyKind], object]) -> tuple[str, ...]:
    """Return the sorted names of the policies for which a fact of their declaration is true."""
    return tuple(kind.name for kind in _POLICIES if fact(kind))


ROUTE_KINDS = frozenset(policies_with(lambda kind: kind.is_route))
"""The policies that route traffic."""

_BY_PATH = {path: kind for kind in _ALL for path in (kind.path, *kind.path_aliases) if path}


def _args(kind: Kind) -> set[str]:
    """The names of a kind on the command line: singular, plural and short, in any case."""
    given = {kind.arg, *kind.arg_aliases, kind.path, *kind.path_aliases, kind.short, kind.name.lower()}
    plurals = {f"{name}s" for name in (kind.arg, *kind.arg_aliases) if name}
    return (given | plurals) - {""}


# Canonical names come last: they take precedence over the short names of other kinds.
_BY_ARG = {name: kind for kind in _ALL for name in _args(kind)} | {
    kind.arg: kind for kind in _ALL if kind.arg
}


def kind_by_path(path: str) -> Kind | None:
    """Return the kind that is served under `/<path>` or `/meshes/{mesh}/<path>`."""
    return _BY_PATH.get(path)


def kind_by_arg(arg: str) -> Kind | None:
    """Return the kind for a command-line argument: "meshtimeout", "meshtimeouts", "mt", "MeshTimeout"."""
    return KINDS.get(arg) or _BY_ARG.get(arg.lower())
