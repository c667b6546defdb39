"""Whether this control plane is a zone of a global one, and how it reaches that.

A zone is federated by its settings (`multizone.zone.globalAddress`), or because it has joined a global control plane at
runtime: `raftmesh zone join` writes a record to the log, and every replica follows it without a restart. So whether a
zone is federated depends on the state, too, and is computed only here. The settings take precedence.
"""

from __future__ import annotations

from cp.runtime.settings.schema import Config
from mesh.admission.zone_naming import current_name
from mesh.reader import Reader
from mesh.records import GLOBAL_LINK
from mesh.resource import UNNAMED_ZONE

TOKEN = (
    "zone-link-token"  # GlobalSecret: the zone token with which a zone that joined at runtime authenticates
)


def addresses_of(text: str) -> tuple[str, ...]:
    """Return the URLs in `multizone.zone.globalAddress`, which are separated by commas."""
    return tuple(filter(None, (each.strip() for each in text.split(","))))


def zone_name(config: Config, reader: Reader) -> str:
    """Return the name of this zone. Do not keep it: a cluster that was never named can be named while it runs."""
    return current_name(reader, config.multizone.zone.name)


def name_conflict(config: Config, stored: str, *, is_given: bool) -> str:
    """Return why a replica with these settings cannot serve the zone `stored`, with the remedy; "" if it can.

    Args:
        is_given: Whether the cluster was named while it ran. Its replicas then need no setting.
    """
    configured = config.multizone.zone.name
    # On Kubernetes, the resources and their labels are derived from the API server again.
    if config.mode != "zone" or config.on_kubernetes:
        return ""
    if configured == stored or (is_given and configured == UNNAMED_ZONE):
        return ""
    remedy = f"a name cannot be changed, so set it to {stored!r}"
    if stored == UNNAMED_ZONE:
        remedy = f"remove the setting, and name the running cluster with `raftmesh zone name {configured}`"
    return f"multizone.zone.name: is {configured!r}, but this cluster's data belongs to the zone {stored!r}; {remedy}"


def is_federated(config: Config, reader: Reader) -> bool:
    """Return whether this is a zone under a global control plane."""
    if config.mode != "zone":
        return False
    return bool(config.multizone.zone.global_address) or GLOBAL_LINK.stored(reader) is not None


def signs_dataplane_tokens(config: Config, reader: Reader) -> bool:
    """Return whether meshes have signing keys of this control plane. A federated zone verifies with those of Global,
    and signs with a local one (cp/auth/tokens.py)."""
    return config.dp_server.authn.dp_proxy.dp_token.enable_issuer and not is_federated(config, reader)
