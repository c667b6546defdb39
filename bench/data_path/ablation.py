"""Profiles a request and a handshake by ablation, because Envoy's binary has no symbols.

Each ablation is a service in the same two Envoys, from whose listeners a MeshProxyPatch removes one feature, or in
whose cluster it changes one TLS setting.

Each feature has a purpose:

    the filter that marks a failing instance   avoids an instance that only responds with 404
    the statistics of server and caller        `top`, canaries and most of `doctor`
    the router's statistics by status          counters that `doctor` and the web UI read
    the loggers of attempts                    name the instance behind a retried failure
    the idle loggers                           `tap`
    the filter for WebSockets                  WebSockets beside Kuma's proxies
"""

from typing import Any, NamedTuple

from bench.data_path.meshes import BenchMesh
from chaos.harness.mesh import MESH
from xds.envoy.messages.cluster import HTTP_OPTIONS


class Ablation(NamedTuple):
    """A feature, as paths in the HTTP connection managers of the two sidecars, and in the application's cluster."""

    feature: str
    at_caller: tuple[str, ...] = ()
    at_server: tuple[str, ...] = ()
    in_cluster: tuple[str, ...] = ()


ABLATIONS = {
    "no-marks": Ablation(
        "the filter that marks a failing instance",
        in_cluster=(f"/typedExtensionProtocolOptions/{HTTP_OPTIONS}/httpFilters",),
    ),
    "no-permissions": Ablation("the permissions", (), ("/httpFilters/0",)),
    "no-identity": Ablation("the header with the caller's identity", (), ("/forwardClientCertDetails",)),
    "no-caller-stats": Ablation("the caller's statistics", ("/accessLog/1", "/accessLog/0")),
    "no-server-stats": Ablation("the server's statistics", (), ("/accessLog/0",)),
    "no-attempts": Ablation("the loggers of attempts", ("/httpFilters/1/typedConfig/upstreamLog",)),
    "no-tap": Ablation("the idle loggers of tap", ("/accessLog/2",), ("/accessLog/1",)),
    "no-upgrade-pool": Ablation("the filter that pools WebSockets apart", ("/httpFilters/0",)),
}

HANDSHAKES = {
    "not-post-quantum": ("/commonTlsContext/tlsParams/ecdhCurves", ["X25519", "P-256"]),
    "tls-1-2": ("/commonTlsContext/tlsParams/tlsMaximumProtocolVersion", "TLSv1_2"),
}
"""A path in the caller's TLS context and its value, by service."""


def handshake_patch(mesh: BenchMesh) -> dict[str, Any]:
    """Return the MeshProxyPatch for all HANDSHAKES."""
    modifications = []
    for service, (path, value) in HANDSHAKES.items():
        match = {"name": f"{MESH}_{service}__default_msvc_{mesh.inbound_port(service)}"}
        patch = {"op": "add", "path": f"/transportSocket/typedConfig{path}", "value": value}
        modifications.append({"cluster": {"operation": "Patch", "match": match, "jsonPatches": [patch]}})
    return _proxy_patch(modifications)


def ablation_patch(mesh: BenchMesh) -> dict[str, Any]:
    """Return the MeshProxyPatch for all ablations."""
    # A patch of access logs would otherwise turn request IDs on.
    no_ids = [{"op": "add", "path": "/generateRequestId", "value": False}]
    modifications = [_of_manager({}, no_ids)]
    for service, ablation in ABLATIONS.items():
        outbound = {"listenerName": f"outbound:127.0.0.1:{mesh.outbound_port(service)}"}
        inbound = {"origin": "inbound", "listenerTags": {"kuma.io/service": service}}
        for listener, paths in ((outbound, ablation.at_caller), (inbound, ablation.at_server)):
            if paths:
                modifications.append(_of_manager(listener, _removals(paths)))
        if patches := _removals(ablation.in_cluster):
            match = {"name": f"localhost:{mesh.application_port(service)}"}
            modifications.append({"cluster": {"operation": "Patch", "match": match, "jsonPatches": patches}})
    return _proxy_patch(modifications)


def _proxy_patch(modifications: list[dict[str, Any]]) -> dict[str, Any]:
    spec = {"default": {"appendModifications": modifications}}
    return {"type": "MeshProxyPatch", "mesh": MESH, "name": "ablations", "spec": spec}


def _removals(paths: tuple[str, ...]) -> list[dict[str, Any]]:
    return [{"op": "remove", "path": path} for path in paths]


def _of_manager(listener: dict[str, Any], patches: list[dict[str, Any]]) -> dict[str, Any]:
    match = {"name": "envoy.filters.network.http_connection_manager", **listener}
    return {"networkFilter": {"operation": "Patch", "match": match, "jsonPatches": patches}}
