"""The faults, with one module for each place. An expectation follows from the fault, never from the diagnosis."""

from tests.generated_outages.faults import (
    application,
    certificate,
    configuration,
    external,
    host,
    load,
    network,
    policy,
    proxy,
    tags,
    zone,
)
from tests.generated_outages.scene import FAULTS

__all__ = [
    "FAULTS",
    "application",
    "certificate",
    "configuration",
    "external",
    "host",
    "load",
    "network",
    "policy",
    "proxy",
    "tags",
    "zone",
]
