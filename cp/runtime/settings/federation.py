"""Whether this control plane is a zone of a global one, and how it reaches that.

A zone is federated by its settings (`multizone.zone.globalAddress`), or because it has joined a global control plane at
runtime: `raftmesh zone join` writes a record to the log, and every replica follows it without a restart. So whether a
zone is federated depends on the state, too, and is computed only here. The settings take precedence.
"""

from __future__ import annotations

from cp.runtime.settings.schema import Config
from mesh.reader import Reader
from mesh.records import GLOBAL_LINK

TOKEN = (
    "zone-link-token"  # GlobalSecret: the zone token with which a zone that joined at runtime authenticates
)


def addresses_of(text: str) -> tuple[str, ...]:
    """Return the URLs in `multizone.zone.globalAddress`, which are separated by commas."""
    return tuple(filter(None, (each.strip() for each in text.split(","))))


def is_federated(config: Config, reader: Reader) -> bool:
    """Return whether this is a zone under a global control plane."""
    if config.mode != "zone":
        return False
    return bool(config.multizone.zone.global_address) or GLOBAL_LINK.stored(reader) is not None


def signs_dataplane_tokens(config: Config, reader: Reader) -> bool:
    """Return whether meshes have signing keys of this control plane. A federated zone verifies with those of Global,
    and signs with a local one (cp/auth/tokens.py)."""
    return config.dp_server.authn.dp_proxy.dp_token.enable_issuer and not is_federated(config, reader)
