"""Derives the facts of one Dataplane that its services and its workload depend on.

Most of them are its profile, which equal instances have in common. Derivations take the profile as their argument, so
they run once for all these instances, and the engine keeps one result for each Dataplane.
"""

from collections.abc import Mapping
from functools import lru_cache
from typing import NamedTuple

import msgspec

from cp.services.limits import SHARED_PROFILES_MAX
from mesh.kinds.observability.insights import DATAPLANE_INSIGHT
from mesh.kinds.proxies.dataplane import DATAPLANE, Dataplane
from mesh.kinds.proxies.dataplane_networking import Networking
from mesh.proxies.identity import announced_ids, services_of
from mesh.proxies.readiness import ClosedPorts, closed_ports_in, held_roles_in
from mesh.work import spend
from xds.engine import Context, derivation


class Profile(msgspec.Struct, frozen=True, cache_hash=True):
    """The ports, readiness and identities of an instance, without its name, address and labels.

    Attributes:
        declared: Its inbounds, gateway and checks. They are encoded, because tags cannot be hashed.
        certified: Its names in a certificate of `Mesh.mtls`.
        is_online: Whether it is connected to any replica; None if it never was.
    """

    declared: bytes
    closed: ClosedPorts
    held_roles: tuple[str, ...]
    certified: tuple[str, ...]
    spiffe_ids: tuple[str, ...]
    is_online: bool | None
    is_unreachable: bool

    def spec(self) -> Dataplane:
        """Return a Dataplane with only the declared parts."""
        return Dataplane(networking=msgspec.json.decode(self.declared, type=Networking))


class Instance(NamedTuple):
    """One Dataplane, as its services see it.

    Attributes:
        unreachable_since_ms: When the control plane lost its proxy, in Unix milliseconds; None if it is reachable.
    """

    profile: Profile
    labels: Mapping[str, str]
    created_ms: int
    unreachable_since_ms: int | None


@derivation
def instance_of(ctx: Context, mesh: str, name: str) -> Instance | None:
    """Return the facts of a Dataplane; None if it does not exist, or has no networking."""
    dataplane = DATAPLANE.get(ctx, mesh, name)
    if dataplane is None or (networking := dataplane.spec.networking) is None:
        return None
    spend(len(networking.inbound))
    insight = DATAPLANE_INSIGHT.get(ctx, mesh, name)
    since_ms = insight.modified_ms if insight is not None and insight.spec.is_unreachable else None
    declared = Networking(inbound=networking.inbound, gateway=networking.gateway, checks=networking.checks)
    profile = Profile(
        declared=msgspec.json.encode(declared),
        closed=closed_ports_in(dataplane, insight),
        held_roles=tuple(role for role, is_held in held_roles_in(dataplane, insight).items() if is_held),
        certified=services_of(dataplane),
        spiffe_ids=announced_ids(ctx, dataplane, dataplane.zone),
        is_online=None if insight is None else insight.spec.is_online,
        is_unreachable=since_ms is not None,
    )
    return Instance(_shared(profile), dataplane.labels, dataplane.created_ms, since_ms)


@lru_cache(maxsize=SHARED_PROFILES_MAX)
def _shared(profile: Profile) -> Profile:
    """Intern a profile to save memory."""
    return profile
