"""Whether callers may reach pods without a sidecar, in plain text (ADR 218).

They may exactly if the pod would accept plain text with a sidecar. So one MeshTLS opens both directions while a
namespace joins or leaves the mesh, and strict mTLS never falls back to plain text.
"""

from __future__ import annotations

from collections.abc import Iterable

from mesh.kinds.mesh import MESH
from mesh.policy.binding import TLS, binding_policies, requiring_mtls
from mesh.policy.matching.proxy import Endpoint, Proxy
from mesh.policy.matching.targetref import Bindings, match_proxy
from mesh.policy.merging.inbound import inbound_rules
from mesh.policy.metadata import Meta
from mesh.proxies import mtls_rollout
from mesh.proxies.coverage import allows_plain_text, has_issuing_identity, has_mesh_ca
from mesh.reader import Reader
from mesh.records.kubernetes import UnmeshedPort


def proxy_for(mesh: str, labels: Iterable[tuple[str, str]], port: UnmeshedPort) -> Proxy:
    """Return the proxy that a pod would be with a sidecar, with only the inbound of one port."""
    inbound = Endpoint("", port.target, port.name, dict(port.tags))
    return Proxy(Meta("Dataplane", mesh, "", dict(labels)), (inbound,))


def has_mtls(reader: Reader, mesh: str) -> bool:
    """Return whether proxies of a mesh get certificates."""
    return has_mesh_ca(reader, mesh) or has_issuing_identity(reader, mesh)


def accepts_plain_text(
    reader: Reader, mesh: str, labels: Iterable[tuple[str, str]], port: UnmeshedPort
) -> bool:
    """Return whether a Dataplane with these labels would accept plain text at a port; false without its Mesh."""
    resource = MESH.get(reader, "", mesh)
    if resource is None:
        return False
    if not has_mtls(reader, mesh):
        return True
    if mtls_rollout.step_of(reader, mesh) is not None:
        return True  # while mTLS is switched on or off, all inbounds accept both

    proxy = proxy_for(mesh, labels, port)
    (inbound,) = proxy.endpoints
    if requiring_mtls(Bindings(reader, proxy, binding_policies(reader, mesh)).at(inbound)):
        return False
    rule = inbound_rules(TLS, match_proxy(reader, proxy, TLS).by_endpoint.get(inbound, ())).catch_all()
    if rule is not None and rule.config.get("mode"):
        return bool(rule.config["mode"] == "Permissive")
    backend = resource.spec.enabled_ca
    return allows_plain_text(reader, mesh) if backend is None else backend.mode == "PERMISSIVE"
