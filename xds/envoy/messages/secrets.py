"""Envoy's secrets (SDS): certificates with their keys, and the CAs by which peers are verified."""

from functools import lru_cache

from xds.ecds.trust import trust_of
from xds.engine import Context, derivation
from xds.envoy.draft import encode_draft, named_extension
from xds.model.identity.name_constraints import constrained_anchors
from xds.model.identity.spiffe import own_trusts, trusts
from xds.model.inputs.cross_mesh_listeners import ALL_MESHES, keeps_connections, mesh_roots, secured_meshes
from xds.types import SECRET, Encoded

VALIDATOR = "envoy.extensions.transport_sockets.tls.v3.SPIFFECertValidatorConfig"


def certificate_secret(name: str, chain: bytes, key: bytes) -> Encoded:
    """Return the secret with a certificate (PEM chain) and its private key (PEM)."""
    certificate = {"certificate_chain": {"inline_bytes": chain}, "private_key": {"inline_bytes": key}}
    return encode_draft(SECRET, {"name": name, "tls_certificate": certificate})


@lru_cache(maxsize=64)  # all proxies of a mesh get the same
def ca_secret(name: str, roots: bytes, *, is_spared: bool = False) -> Encoded:
    """Return the secret with the CAs (PEM) by which peers are verified.

    Args:
        is_spared: Whether connections stay open when one of these CAs is removed.
    """
    return _roots_secret(name, roots)._replace(trust=trust_of({"": roots}, [""] if is_spared else []))


def _roots_secret(name: str, roots: bytes) -> Encoded:
    return encode_draft(SECRET, {"name": name, "validation_context": {"trusted_ca": {"inline_bytes": roots}}})


@derivation
def authorities(ctx: Context, name: str, mesh: str) -> Encoded | None:
    """Return an SDS secret with the root CAs of one mesh, or of all meshes (ALL_MESHES); None if none is known."""
    meshes = secured_meshes(ctx) if mesh == ALL_MESHES else (mesh,)
    known = {one: roots for one in meshes if (roots := mesh_roots(ctx, one))}
    joined = b"".join(roots if roots.endswith(b"\n") else roots + b"\n" for roots in known.values())
    if not joined:
        return None
    spared = [one for one in known if keeps_connections(ctx, one)]
    return _roots_secret(name, joined)._replace(trust=trust_of(known, spared))


@derivation
def trust_bundle(ctx: Context, mesh: str, name: str) -> Encoded | None:
    """Return the secret with the CAs of each trust domain; None if there are none, so that no peer is accepted."""
    return _bundle(ctx, name, dict(trusts(ctx, mesh)), (mesh,))


@derivation
def bundle_of_meshes(ctx: Context, name: str, meshes: tuple[str, ...]) -> Encoded | None:
    """Return the secret by which a proxy verifies those of other meshes; None if they have no CA."""
    return _bundle(
        ctx, name, {domain: roots for mesh in meshes for domain, roots in own_trusts(ctx, mesh)}, meshes
    )


def _bundle(ctx: Context, name: str, by_domain: dict[str, bytes], meshes: tuple[str, ...]) -> Encoded | None:
    domains = []
    for domain, bundle in by_domain.items():
        # `Mesh.mtls` certificates also carry their tags as URI SANs, which a name constraint would reject.
        anchors = bundle if domain in meshes else constrained_anchors(domain, bundle)
        if anchors:
            domains.append({"name": domain, "trust_bundle": {"inline_bytes": anchors}})
    if not domains:
        return None
    validator = named_extension("envoy.tls.cert_validator.spiffe", VALIDATOR, {"trust_domains": domains})
    secret = encode_draft(
        SECRET, {"name": name, "validation_context": {"custom_validator_config": validator}}
    )
    spared = [mesh for mesh in meshes if keeps_connections(ctx, mesh)]
    return secret._replace(trust=trust_of(by_domain, spared, binds_domains=True))
