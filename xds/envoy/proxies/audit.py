"""Checks the promise IncrementalEqualsFull in production: compares a proxy's configuration with a full rebuild.

A derivation that reads something unrecorded would become stale without any error. Property tests search for such
derivations; this module searches in production, on a sample of the proxies, with real data.
"""

from collections.abc import Mapping
from typing import NamedTuple

from mesh.reader import Reader
from xds.config_source import NodeInfo
from xds.envoy.proxies.demands import Assumed
from xds.envoy.proxies.derived_config import DerivedConfigSource
from xds.envoy.proxies.precompute import ConfigTooLarge
from xds.model.inputs.client import Demand
from xds.types import SECRET, Encoded, Snapshot

type Held = Mapping[str, Mapping[str, Encoded]]


class Difference(NamedTuple):
    """A resource that differs from a full rebuild on the same view."""

    type_url: str
    name: str
    what: str  # "stale", "missing" or "left over"


def copy_held(snapshot: Snapshot) -> Held:
    """Copy a proxy's live snapshot, which would otherwise change during the comparison."""
    return {
        type_url: {name: resources[name] for name in resources} for type_url, resources in snapshot.items()
    }


def audit(
    view: Reader,
    node: NodeInfo,
    zone: str,
    have: Held,
    restrict_outbound: bool | None = None,
    log_dirs: tuple[str, ...] = (),
    demand: Demand | None = None,
) -> list[Difference] | None:
    """Compare a proxy's incrementally updated configuration with a full rebuild, and return the differences.

    Returns None if the Dataplane no longer exists or a derivation fails, because the proxy then keeps its configuration
    on purpose. Secrets from a CA are not derived, and not compared. The view and settings must be those from which the
    configuration was derived.

    Args:
        have: The proxy's current resources.
        demand: The proxy's loading stage and on-demand requests.
    """
    source = DerivedConfigSource(
        view,
        zone=zone,
        restrict_outbound=restrict_outbound,
        log_dirs=log_dirs,
        demands=Assumed(demand=demand),
    )
    try:
        fresh = source.connect(node, lambda deltas: None).snapshot()
    except ConfigTooLarge:
        return None
    if fresh is None or source.failures:
        return None
    differences: list[Difference] = []
    for type_url in sorted({*have, *fresh}):
        differences += _of_type(type_url, have.get(type_url, {}), fresh.get(type_url, {}))
    return differences


def _of_type(type_url: str, have: Mapping[str, Encoded], fresh: Mapping[str, Encoded]) -> list[Difference]:
    differences = []
    for name in sorted({*have, *fresh}):
        if name not in have:
            differences.append(Difference(type_url, name, "missing"))
        elif name not in fresh:
            if type_url != SECRET:
                differences.append(Difference(type_url, name, "left over"))
        elif have[name].body != fresh[name].body:
            differences.append(Difference(type_url, name, "stale"))
    return differences
