"""Selects the control plane of a client: by arguments, the environment, or a context of the configuration file.

The file has kumactl's shape, with one addition: a control plane may have several
addresses (`coordinates.apiServer.urls`), which are tried in turn.

    contexts: [{name: c, controlPlane: prod}]
    controlPlanes: [{name: prod, coordinates: {apiServer: {url: …, urls: […], caCertFile: …}}}]
    currentContext: c
"""

from __future__ import annotations

import os
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import msgspec

from raftmesh.client.errors import Error

DEFAULT_ADDRESS = "http://localhost:5681"
CONFIG_FILE_BYTES_MAX = 1 << 20


class _Header(msgspec.Struct):
    key: str
    value: str


class _Server(msgspec.Struct):
    url: str | None = None
    urls: list[str] | None = None
    caCertFile: str = ""
    skipVerify: bool = False
    clientCertFile: str = ""
    clientKeyFile: str = ""
    headers: list[_Header] | None = None
    authConf: dict[str, str] | None = None


class _Coordinates(msgspec.Struct):
    apiServer: _Server | None = None


class _ControlPlane(msgspec.Struct):
    name: str
    coordinates: _Coordinates | None = None


class _Context(msgspec.Struct):
    name: str
    controlPlane: str


class _File(msgspec.Struct):
    """The schema that validates the configuration file. Unknown fields are preserved."""

    contexts: list[_Context] | None = None
    controlPlanes: list[_ControlPlane] | None = None
    currentContext: str | None = None


@dataclass(frozen=True, slots=True)
class ControlPlane:
    """The addresses of a control plane's API, one base URL for each replica, and the credentials for it."""

    name: str = "local"
    addresses: tuple[str, ...] = (DEFAULT_ADDRESS,)
    ca_cert_file: str = ""
    skip_verify: bool = False
    client_cert_file: str = ""
    client_key_file: str = ""
    headers: Mapping[str, str] = field(default_factory=dict, repr=False)
    token: str = field(default="", repr=False)

    def document(self) -> dict[str, Any]:
        """Return this control plane's entry for the configuration file."""
        server: dict[str, Any] = {"url": self.addresses[0]}
        if len(self.addresses) > 1:
            server["urls"] = list(self.addresses)
        optional = {
            "caCertFile": self.ca_cert_file,
            "skipVerify": self.skip_verify,
            "clientCertFile": self.client_cert_file,
            "clientKeyFile": self.client_key_file,
        }
        server.update({name: value for name, value in optional.items() if value})
        if self.headers:
            server["headers"] = [{"key": key, "value": value} for key, value in self.headers.items()]
        if self.token:
            server.update(authType="tokens", authConf={"token": self.token})
        return {"name": self.name, "coordinates": {"apiServer": server}}


def parse(document: Mapping[str, Any]) -> ControlPlane:
    """Parse a control plane's entry in the configuration file; the inverse of `ControlPlane.document`."""
    server = (document.get("coordinates") or {}).get("apiServer") or {}
    addresses = server.get("urls") or [server.get("url") or DEFAULT_ADDRESS]
    return ControlPlane(
        name=str(document.get("name", "")),
        addresses=tuple(str(address).rstrip("/") for address in addresses),
        ca_cert_file=server.get("caCertFile", ""),
        skip_verify=bool(server.get("skipVerify", False)),
        client_cert_file=server.get("clientCertFile", ""),
        client_key_file=server.get("clientKeyFile", ""),
        headers={header["key"]: header["value"] for header in server.get("headers") or []},
        token=(server.get("authConf") or {}).get("token", ""),
    )


def address_of(text: str) -> str:
    """Return a URL without trailing slashes. Raises Error if it is not an HTTP URL."""
    if not re.match(r"https?://[^/\s]", text):
        raise Error(f"address {text!r}: must be a URL such as http://localhost:5681")
    return text.rstrip("/")


class ContextFile:
    """The configuration file. The client only reads it; commands write it with `save_contexts`."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.document: dict[str, Any] = {"contexts": [], "controlPlanes": [], "currentContext": ""}
        if path.exists():
            self.document.update(self._read())

    def _read(self) -> dict[str, Any]:
        import yaml  # slow to import, and there may be no file

        try:
            if self.path.stat().st_size > CONFIG_FILE_BYTES_MAX:
                raise Error(
                    f"{self.path}: larger than {CONFIG_FILE_BYTES_MAX} bytes; not a configuration file"
                )
            document = yaml.safe_load(self.path.read_text())
        except (OSError, ValueError, RecursionError, yaml.YAMLError) as error:
            raise Error(f"{self.path}: cannot read the configuration: {error}") from None
        if not isinstance(document, dict):
            raise Error(f"{self.path}: must be a YAML mapping")
        try:
            msgspec.convert(document, _File)
        except msgspec.ValidationError as error:
            raise Error(f"{self.path}: not in the format of kumactl's configuration: {error}") from None
        return document

    def control_planes(self) -> list[ControlPlane]:
        return [parse(document) for document in self.document["controlPlanes"] or []]

    def current(self, context: str = "") -> ControlPlane:
        """Return the control plane of `context`, of the current one, or the local default."""
        wanted = context or self.document.get("currentContext") or ""
        for entry in self.document["contexts"] or []:
            if entry.get("name") == wanted:
                for control_plane in self.control_planes():
                    if control_plane.name == entry.get("controlPlane"):
                        return control_plane
        if context:
            raise Error(f"--context: there is no context {context!r} in {self.path}")
        return ControlPlane()

    def add(self, control_plane: ControlPlane, *, overwrite: bool) -> None:
        """Add (or replace) a control plane with a context of its name, and switch to it."""
        if not overwrite and any(known.name == control_plane.name for known in self.control_planes()):
            raise Error(
                f"Control Plane with name {control_plane.name!r} already exists. "
                "Use --overwrite to replace an existing one."
            )
        self.remove(control_plane.name)
        self.document["controlPlanes"].append(control_plane.document())
        self.document["contexts"].append({"name": control_plane.name, "controlPlane": control_plane.name})
        self.document["currentContext"] = control_plane.name

    def set_token(self, name: str, token: str) -> None:
        """Replace the token of a control plane, and nothing else; "" removes it."""
        for control_plane in self.document["controlPlanes"] or []:
            if control_plane["name"] == name:
                coordinates = control_plane["coordinates"] = control_plane.get("coordinates") or {}
                server = coordinates["apiServer"] = coordinates.get("apiServer") or {}
                server.update(authType="tokens", authConf={"token": token})
                if not token:
                    del server["authType"], server["authConf"]

    def remove(self, name: str) -> bool:
        """Remove a control plane and its contexts; returns whether it existed."""
        known = any(plane.name == name for plane in self.control_planes())
        for section, key in (("controlPlanes", "name"), ("contexts", "controlPlane")):
            self.document[section] = [
                entry for entry in self.document[section] or [] if entry.get(key) != name
            ]
        if self.document.get("currentContext") == name:
            self.document["currentContext"] = ""
        return known


def default_path() -> Path:
    return Path.home() / ".raftmesh" / "config"


def addresses_in_environment() -> list[str]:
    """Return the addresses in RAFTMESH_CP_ADDRESS."""
    return [part for part in os.environ.get("RAFTMESH_CP_ADDRESS", "").split(",") if part]


def select_control_plane(
    addresses: Sequence[str], config_file: Path | None, context: str = "", ca_cert_file: str = ""
) -> ControlPlane:
    """Return the control plane at `addresses`, else at those of the environment, else of a context, else the local one.

    Args:
        config_file: The file with the contexts; None ignores them.
        context: The name of a context; by default the current one.
        ca_cert_file: Replaces the CA of the context or the environment.

    Raises:
        Error: An address or the file is invalid, or the context does not exist.
    """
    token = os.environ.get("RAFTMESH_CP_TOKEN", "")
    if addresses := addresses or addresses_in_environment():
        selected = ControlPlane(addresses=tuple(map(address_of, addresses)), token=token)
    else:
        selected = ContextFile(config_file).current(context) if config_file else ControlPlane()
        if selected == ControlPlane():  # a user who names a token must not act with the local one
            selected = ControlPlane(token=token)
        elif token and token != selected.token:
            # The token may be for another control plane, and the context may have more rights.
            raise Error(
                f'RAFTMESH_CP_TOKEN is set, but does not apply to the context "{selected.name}"; '
                "name its control plane with --cp-address, or unset it"
            )
    if not ca_cert_file:
        return replace(
            selected, ca_cert_file=selected.ca_cert_file or os.environ.get("RAFTMESH_CP_CA_CERT_FILE", "")
        )
    if not any(address.startswith("https:") for address in selected.addresses):
        remedy = "use an address such as https://HOST:5682"
        raise Error(f"the CA has no effect on {selected.addresses[0]}, which has no TLS; {remedy}")
    return replace(selected, ca_cert_file=ca_cert_file, skip_verify=False)
