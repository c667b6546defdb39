"""Virtual probes: paths of the application that probes can request without a certificate.

Each path on the probe port leads to one path of the application, through the cluster of its inbound. For a port
without an inbound, the response is a redirect to that port.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from urllib.parse import urlsplit

from xds.engine import Context, derivation
from xds.envoy.draft import Draft, encode_draft, wrap_value
from xds.envoy.messages import hcm
from xds.envoy.messages.routes import whole_path
from xds.model.inputs.dataplanes import DataplaneFacts, Probes
from xds.types import LISTENER, Encoded

NAME = "probe:listener"
ROUTES_NAME = "probe:route_configuration"
HOST_NAME = "probe"


@dataclass(frozen=True, slots=True)
class Probing:
    """The inputs of the virtual probe listener.

    Attributes:
        clusters: (application port, cluster name) pairs.
    """

    address: str
    transparent: bool
    reuse_port: bool
    probes: Probes
    clusters: tuple[tuple[int, str], ...]


def probing(
    facts: DataplaneFacts, clusters: tuple[tuple[int, str], ...], *, reuse_port: bool
) -> Probing | None:
    """Return the inputs of a proxy's virtual probe listener; None if its Dataplane has no probe port."""
    if facts.probes is None or not facts.probes.port:
        return None
    return Probing(facts.address, facts.transparent is not None, reuse_port, facts.probes, clusters)


@derivation
def probe_listener(ctx: Context, value: Probing) -> Encoded:
    """Return the plain HTTP listener that forwards virtual probes to the application."""
    draft = hcm.listener(NAME, value.address, value.probes.port, "INBOUND")
    draft["enable_reuse_port"] = wrap_value(value.reuse_port)
    if value.transparent:
        draft["bind_to_port"] = wrap_value(False)
    routes = hcm.route_config(ROUTES_NAME, HOST_NAME, list(_routes(value)))
    draft["filter_chains"] = [{"filters": [hcm.system_manager(NAME, routes)]}]
    return encode_draft(LISTENER, draft)


def _routes(value: Probing) -> Iterator[Draft]:
    clusters = dict(value.clusters)
    for path, port, target in value.probes.endpoints:
        here, there = urlsplit(path).path or "/", urlsplit(target).path or "/"
        route: Draft = {"match": hcm.exact_get(here)}
        if port in clusters:
            route["route"] = {"cluster": clusters[port], **whole_path(there)}
        else:
            route["redirect"] = {"path_redirect": there, "port_redirect": port}
        yield route
