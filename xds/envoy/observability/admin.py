"""The admin listener: readiness for all clients, Envoy's admin API for the control plane only."""

from dataclasses import dataclass

from mesh import naming
from xds.engine import Context, derivation
from xds.envoy.draft import Draft, encode_draft, named_extension, wrap_value
from xds.envoy.messages import cluster, hcm
from xds.envoy.messages.secrets import certificate_secret
from xds.envoy.messages.sockets import SOCKET, TLS, sds
from xds.model.identity.admin_tls import CONTROL_PLANE_NAME, AdminTls
from xds.types import CLUSTER, LISTENER, Encoded

ADMIN_SECRET = "admin_cert:secret"


@dataclass(frozen=True, slots=True)
class Admin:
    """The inputs of the admin listener.

    Attributes:
        address: The proxy's address.
        readiness: Whether the runner's readiness reporter serves `/ready`, instead of Envoy's admin API.
        unified: Whether resources are named by Kuma's unified naming scheme.
    """

    address: str
    admin_port: int
    readiness: bool
    unified: bool
    reuse_port: bool
    tls: AdminTls | None = None


@derivation
def admin_listener(ctx: Context, admin: Admin) -> Encoded:
    """Return the listener that exposes Envoy's admin API.

    Plain HTTP reaches only `GET /ready`. Mutual TLS with the control plane's certificate reaches all paths. Without
    certificates there is no TLS filter chain, because Envoy would reject the listener.
    """
    name = naming.admin_name(unified=admin.unified)
    readiness = naming.readiness_name(unified=admin.unified)
    draft = hcm.listener(name, admin.address, admin.admin_port, "INBOUND")
    draft["enable_reuse_port"] = wrap_value(admin.reuse_port)
    ready = _route("/ready", readiness if admin.readiness else name) | {"match": hcm.exact_get("/ready")}
    draft["filter_chains"] = [{"filters": [_manager(name, [ready])]}]
    if admin.tls is not None:
        secured = {
            "filter_chain_match": {"transport_protocol": "tls"},
            "filters": [_manager(name, [ready, _route("/", name)])],
            "transport_socket": _socket(admin.tls),
        }
        draft["filter_chains"].append(secured)
    hcm.add_tls_inspector(draft)
    return encode_draft(LISTENER, draft)


def _route(prefix: str, target: str) -> Draft:
    return {"match": {"prefix": prefix}, "route": {"cluster": target, "prefix_rewrite": prefix}}


def _manager(name: str, routes: list[Draft]) -> Draft:
    manager = hcm.system_manager(name, hcm.route_config("", name, routes))
    manager["typed_config"]["internal_address_config"] = hcm.networks(hcm.LOOPBACK)
    return manager


def _socket(tls: AdminTls) -> Draft:
    control_plane = {"san_type": "DNS", "matcher": {"exact": CONTROL_PLANE_NAME}}
    validation = {
        "trusted_ca": {"inline_bytes": tls.ca},
        "match_typed_subject_alt_names": [control_plane],
    }
    context = {"tls_certificate_sds_secret_configs": [sds(ADMIN_SECRET)], "validation_context": validation}
    fields = {"common_tls_context": context, "require_client_certificate": wrap_value(True)}
    return named_extension(SOCKET, TLS + "DownstreamTlsContext", fields)


@derivation
def admin_secret(ctx: Context, tls: AdminTls) -> Encoded:
    """Return the certificate and key that the admin listener presents."""
    return certificate_secret(ADMIN_SECRET, tls.certificate, tls.key)


@derivation
def admin_cluster(ctx: Context, name: str, address: str, port: int) -> Encoded:
    """Return the cluster of Envoy's admin interface, or of the readiness reporter."""
    return encode_draft(CLUSTER, cluster.static(name, address, port))
