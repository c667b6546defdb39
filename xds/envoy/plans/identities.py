"""The part of a plan that gets a proxy its certificate and the CAs that it trusts."""

from collections.abc import Iterator
from dataclasses import replace

from mesh import naming
from mesh.formats.durations import parse_ns
from mesh.kinds.security.revoked_instances import instance_of
from xds.engine import Context, derivation
from xds.envoy.draft import duration, encode_draft
from xds.envoy.messages import cluster
from xds.envoy.messages.secrets import trust_bundle
from xds.envoy.messages.sockets import SPIRE_CLUSTER
from xds.envoy.resources import identity_readiness
from xds.envoy.resources.backends import Item
from xds.model.identity.provider import Identity
from xds.model.identity.spiffe import Spiffe, certificate_ids
from xds.model.identity.tls import Security
from xds.model.inputs.client import Client
from xds.model.inputs.dataplanes import DataplaneFacts
from xds.types import CLUSTER, LISTENER, SECRET, Encoded

# The SPIRE agent's default socket.
SPIRE_SOCKET = "/tmp/spire-agent/public/api.sock"


def identities(
    ctx: Context, facts: DataplaneFacts, client: Client, security: Security | None, spiffe: Spiffe | None
) -> tuple[Identity, ...]:
    """Return the identities for which a Dataplane's proxy needs certificates; empty without mTLS."""
    if security is None:
        return ()
    own = facts.mesh, facts.name, security.identity_secret
    instance = ".".join(_ids(ctx, facts, client))
    if spiffe is not None:
        return (
            Identity(*own, "", (), (), spiffe.name, spiffe.spiffe_id, bool(spiffe.spire_timeout), instance),
        )
    # The CA secret is named even while the trust bundle replaces it, so that the certificate stays the same.
    ca_secret = naming.ca_secret_name(facts.mesh, unified=client.capabilities.unified)
    return (Identity(*own, ca_secret, facts.services, facts.certificate_tags, instance=instance),)


def after_revocations(
    ctx: Context, facts: DataplaneFacts, client: Client, security: Security | None
) -> Security | None:
    """Return a proxy's mTLS settings, with another name for its certificate once its earlier ones are revoked.

    That replaces its clusters. Otherwise Envoy would keep its pooled connections, on which servers deny each request.
    """
    if security is None or security.identity_secret.startswith(
        "spiffe://"
    ):  # SPIRE's agent knows only this name
        return security
    _, *marks = _ids(ctx, facts, client)
    return (
        replace(security, identity_secret="_".join([security.identity_secret, *marks])) if marks else security
    )


def _ids(ctx: Context, facts: DataplaneFacts, client: Client) -> tuple[str, ...]:
    return certificate_ids(ctx, instance_of(facts.mesh, client.zone, facts.name, dict(facts.labels)))


def identity_items(
    mesh: str, client: Client, security: Security | None, spiffe: Spiffe | None
) -> Iterator[Item]:
    """Yield the trust bundle, the SPIRE agent's cluster and the runner's identity check, if the proxy uses them."""
    if security is not None and security.ca_secret == naming.TRUST_BUNDLE_SECRET:
        yield Item(SECRET, security.ca_secret, trust_bundle.query(mesh, security.ca_secret))
    if spiffe is not None and spiffe.spire_timeout:
        query = spire_cluster.query(client.spire_socket or SPIRE_SOCKET, spiffe.spire_timeout)
        yield Item(CLUSTER, SPIRE_CLUSTER, query)
    if security is not None and client.capabilities.checks_identity:
        socket = client.socket(identity_readiness.SOCKET_STEM)
        query = identity_readiness.identity_listener.query(socket, security.identity_secret)
        yield Item(LISTENER, identity_readiness.NAME, query)


@derivation
def spire_cluster(ctx: Context, socket: str, timeout: str) -> Encoded:
    """Return the cluster through which Envoy asks the SPIRE agent of its host for secrets."""
    draft = cluster.base(SPIRE_CLUSTER, "STATIC")
    if parse_ns(timeout) > 0:
        draft["connect_timeout"] = duration(timeout)
    endpoint = {"endpoint": {"address": {"pipe": {"path": socket}}}}
    draft["load_assignment"] = {"cluster_name": SPIRE_CLUSTER, "endpoints": [{"lb_endpoints": [endpoint]}]}
    cluster.set_http_version(draft, http2=True)
    return encode_draft(CLUSTER, draft)
