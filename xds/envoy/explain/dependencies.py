"""Find the mesh resources and indexes that were read to derive one of a proxy's Envoy resources.

The Envoy resource's own derivation often reads nothing, because its arguments contain all its inputs. So the search
descends from the plan to the deepest derivation whose result still lists the resource. That derivation has chosen the
arguments, so its direct and transitive reads are the resource's dependencies.
"""

from collections.abc import Sequence
from typing import Any, NamedTuple

from xds.engine import DerivationFailed, Engine, Query
from xds.engine.derivation import Derivation, IndexKey, Key
from xds.engine.node import Reads
from xds.envoy.plans.sidecar import ProxyPlan
from xds.envoy.resources.backends import Item


class Explanation(NamedTuple):
    """The dependencies of one Envoy resource.

    Attributes:
        keys: The mesh resources that were read, in the order of reading.
        index_keys: The lists and index entries that were read.
        derivations: The names of the derivations from the plan down to the resource.
    """

    keys: tuple[Key, ...]
    index_keys: tuple[IndexKey, ...]
    derivations: tuple[str, ...]


def explain(engine: Engine, plan: Query, type_url: str, name: str) -> Explanation | None:
    """Return the dependencies of an Envoy resource in a proxy's plan; None if the plan does not contain it."""
    path = path_to(engine, plan, type_url, name)
    if path is None:
        return None
    below = reads_below(engine, path[-2:]).values()
    keys = dict.fromkeys(key for reads in below for key in reads.keys)
    index_keys = dict.fromkeys(key for reads in below for key in reads.index_keys)
    return Explanation(tuple(keys), tuple(index_keys), tuple(query.derivation.name for query in path))


def find_item(engine: Engine, plan: Query, type_url: str, name: str) -> Item | None:
    """Look up an Envoy resource in a proxy's plan and its shared groups; None if it is missing."""
    candidates = (_item(engine, start, type_url, name) for start in (plan, *_groups(engine, plan)))
    return next((item for item in candidates if item is not None), None)


class Within(NamedTuple):
    """Locates an Envoy resource in a set that proxies share, so that it can be recomputed without the whole set.

    Attributes:
        group: The derivation that computes the set.
        part: The query that yields the resource, such as one destination's outbound.
            Both have the same first argument, on which all parts depend.
    """

    group: Derivation[Any, Any]
    part: Query


def within(engine: Engine, plan: Query, type_url: str, name: str) -> Within | None:
    """Locate a resource within its group, so that it can be found again without deriving the whole group.

    Returns None if the resource is not in a part that can be derived separately.
    """
    path = path_to(engine, plan, type_url, name) or []
    if len(path) < 4 or path[1] not in _groups(engine, plan):
        return None
    group, part = path[1], path[2]
    return Within(group.derivation, part) if part.args[:1] == group.args[:1] else None


def find_within(engine: Engine, plan: Query, place: Within, type_url: str, name: str) -> Item | None:
    """Look up an Envoy resource in one part of a group, using the group's current first argument; None if missing."""
    for group in _groups(engine, plan):
        if group.derivation is place.group and group.args:
            part = Query(place.part.derivation, (group.args[0], *place.part.args[1:]))
            if (item := _item(engine, part, type_url, name)) is not None:
                return item
    return None


def item_names(engine: Engine, plan: Query) -> set[tuple[str, str]]:
    """Return (type URL, name) for every resource in a plan and its groups. Raises DerivationFailed."""
    engine.get(plan.derivation, *plan.args)
    names: set[tuple[str, str]] = set()
    for start in (plan, *_groups(engine, plan)):
        items = (item for item in _items(engine, start) if isinstance(item, Item))
        names.update((item.type_url, item.name) for item in items)
    return names


def reads_below(engine: Engine, queries: Sequence[Query]) -> dict[Query, Reads]:
    """Return the reads of the given queries and of their transitive dependencies, depth first."""
    below: dict[Query, Reads] = {}
    waiting = list(reversed(queries))
    while waiting:
        query = waiting.pop()
        if query not in below:
            result_or_none(engine, query)  # only a query that has run has reads
            below[query] = engine.reads_of(query)
            waiting += reversed(below[query].queries)
    return below


def path_to(engine: Engine, plan: Query, type_url: str, name: str) -> list[Query] | None:
    """Return the chain of queries from a plan down to one of its Envoy resources; None if the resource is missing."""
    for start in (plan, *_groups(engine, plan)):
        item = _item(engine, start, type_url, name)
        if item is None:
            continue
        path = [plan] if start == plan else [plan, start]
        query: Query | None = start
        while query is not None:
            query = _dependency_listing(engine, query, item)
            if query is not None:
                path.append(query)
        return [*path, item.query]
    return None


def _groups(engine: Engine, plan: Query) -> tuple[Query, ...]:
    value = result_or_none(engine, plan)
    return value.groups if isinstance(value, ProxyPlan) else ()


def result_or_none(engine: Engine, query: Query) -> Any:
    """Return a query's result; None if its derivation fails."""
    try:
        return engine.result(query)
    except DerivationFailed:
        return None


def _items(engine: Engine, query: Query) -> tuple[object, ...]:
    value = result_or_none(engine, query)
    if isinstance(value, ProxyPlan):
        return value.items
    return value if isinstance(value, tuple) else ()


def _item(engine: Engine, query: Query, type_url: str, name: str) -> Item | None:
    for item in _items(engine, query):
        if isinstance(item, Item) and (item.type_url, item.name) == (type_url, name):
            return item
    return None


def _dependency_listing(engine: Engine, query: Query, item: Item) -> Query | None:
    """Return a direct dependency of the query whose result also lists the item, or None."""
    for used in engine.reads_of(query).queries:
        if item in _items(engine, used):
            return used
    return None
