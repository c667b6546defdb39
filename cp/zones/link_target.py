"""Where this zone finds Global, and with which token: from the settings, or from the record of a join."""

from __future__ import annotations

from dataclasses import dataclass, field
from pathlib import Path

from cp.settings.federation import TOKEN, addresses_of, joined
from cp.settings.schema import Config
from kds.channel import CannotConnect, GlobalAddress
from mesh.reader import Reader

CLUSTER_KEY = "zone-link-cluster-key"  # GlobalSecret, see LinkTarget


@dataclass(frozen=True, slots=True)
class LinkTarget:
    """token: "" if Global needs none. cluster: the id of the Global that was joined, "" if unknown.
    key: the secret by which Global recognizes the replicas of this zone."""

    addresses: tuple[GlobalAddress, ...]
    token: str = field(default="", repr=False)
    cluster: str = ""
    key: str = field(default="", repr=False)


def link_target(config: Config, reader: Reader) -> LinkTarget | None:
    """None if the zone has no Global. Reads the configured files, which may have changed since the last connection.

    Raises CannotConnect if a file cannot be read.
    """
    zone = config.multizone.zone
    size = zone.kds.max_msg_size
    key = _secret(reader, CLUSTER_KEY)
    if zone.global_address:
        ca = _read(zone.kds.root_ca_file, "multizone.zone.kds.rootCaFile") if zone.kds.root_ca_file else b""
        token = zone.kds.auth.token_inline
        if not token and zone.kds.auth.token_path:
            token = _read(zone.kds.auth.token_path, "multizone.zone.kds.auth.tokenPath").decode(
                errors="replace"
            )
        urls = addresses_of(zone.global_address)
        return LinkTarget(
            tuple(GlobalAddress(url, ca, zone.kds.tls_skip_verify, size) for url in urls),
            token.strip(),
            key=key,
        )
    link = joined(reader)
    if link is None:
        return None
    return LinkTarget(
        tuple(GlobalAddress(url, link.ca.encode(), link.skip_verify, size) for url in link.addresses),
        _secret(reader, TOKEN),
        link.cluster,
        key,
    )


def _secret(reader: Reader, name: str) -> str:
    found = reader.get("GlobalSecret", "", name)
    return found.spec.value().decode(errors="replace") if found is not None else ""


def _read(file: str, setting: str) -> bytes:
    try:
        return Path(file).read_bytes()
    except OSError as error:
        raise CannotConnect(f"{setting}: {file}: {error.strerror}") from error
