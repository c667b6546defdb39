"""External services: what their clusters depend on."""

from __future__ import annotations

from dataclasses import dataclass

from xds.model.inputs.facts import Pairs
from xds.model.inputs.policy_config import KindConfigs


@dataclass(frozen=True, slots=True)
class External:
    """What the cluster of an external service depends on, except its secrets.

    name: of the cluster. service: stored name. log_dirs: in which health checks may write logs.
    """

    name: str
    mesh: str
    service: str
    protocol: str
    ipv6: bool
    system_ca: str = ""
    configs: KindConfigs = ()
    client_tags: Pairs = ()
    log_dirs: tuple[str, ...] = ()
    caps_rto: bool = False  # see Client
