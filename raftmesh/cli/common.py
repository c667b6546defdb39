"""What the commands that talk to the API share: connection flags, the kind argument, lists."""

from __future__ import annotations

import logging
import os
import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.parse import parse_qs, urlsplit

import click

from raftmesh.cli.client import Client
from raftmesh.cli.contexts import ContextFile, ControlPlane, address_of, default_path
from raftmesh.cli.errors import CommandError
from raftmesh.cli.parameters import DURATION, FILE, flag, pass_flags

if TYPE_CHECKING:
    from mesh.registry import Kind

PAGE_SIZE = 1_000  # the largest that the API gives
ITEMS_MAX = 1_000_000
LOG_LEVELS = ("off", "info", "debug")
_CA_HELP = "the CA of the API (PEM), for https"


def open_contexts(config_file: str) -> ContextFile:
    """Read the file of --config-file, or the default one. Raises CommandError."""
    return ContextFile(Path(config_file) if config_file else default_path())


def complete_contexts(ctx: click.Context, param: click.Parameter, incomplete: str) -> list[str]:
    """Complete the name of a context."""
    try:
        contexts = open_contexts(ctx.params.get("config_file") or "").document["contexts"] or []
    except CommandError:
        return []
    return [each["name"] for each in contexts if each["name"].startswith(incomplete)]


@dataclass(frozen=True)
class Connection:
    """The flags that select a control plane."""

    config_file: str = flag(
        "--config-file",
        type=FILE,
        default="",
        help="the file with the contexts (default: ~/.raftmesh/config)",
    )
    no_config: bool = flag(
        "--no-config", is_flag=True, help="ignore the contexts and use the default address"
    )
    context: str = flag(
        "--context",
        default="",
        shell_complete=complete_contexts,
        help="the context to use instead of the current one",
    )
    cp_addresses: Sequence[str] = flag(
        "--cp-address", multiple=True, metavar="URL", help="an API address; repeat for more"
    )
    cp_ca_cert_file: str = flag("--ca-cert-file", type=FILE, default="", help=_CA_HELP)
    timeout_s: float = flag(
        "--api-timeout", type=DURATION, default="1m", help="timeout of one request, e.g. 30s (default: 1m)"
    )
    log_level: str = flag(
        "--log-level",
        type=click.Choice(LOG_LEVELS),
        default="off",
        help="what this command logs to standard error",
    )

    def client(self, *, at: str = "", control_plane: ControlPlane | None = None) -> Client:
        """Return a client of the control plane; with `at`, one that reads the past. Raises CommandError."""
        return Client(control_plane or self.control_plane(), timeout_s=self.timeout_s, at=at)

    def control_plane(self) -> ControlPlane:
        """Return the control plane that flags, environment and context name. Raises CommandError."""
        if self.log_level != "off":
            logging.basicConfig(
                stream=sys.stderr, level=self.log_level.upper(), format="%(levelname)s %(message)s"
            )
        token = os.environ.get("RAFTMESH_CP_TOKEN", "")
        if addresses := self._addresses():
            named = ControlPlane(addresses=tuple(map(address_of, addresses)), token=token)
        else:
            file = self.context_file()
            named = file.current(self.context) if file else ControlPlane()
            if named == ControlPlane():  # a user who names a token must not act with the local one
                named = ControlPlane(token=token)
        if self.cp_ca_cert_file:
            if not any(address.startswith("https:") for address in named.addresses):
                remedy = "use an address such as https://HOST:5682"
                raise CommandError(
                    f"the CA has no effect on {named.addresses[0]}, which has no TLS; {remedy}"
                )
            return replace(named, ca_cert_file=self.cp_ca_cert_file, skip_verify=False)
        return replace(
            named, ca_cert_file=named.ca_cert_file or os.environ.get("RAFTMESH_CP_CA_CERT_FILE", "")
        )

    def context_file(self) -> ContextFile | None:
        """Return the file that names the control plane; None if flags or the environment do."""
        return None if self.no_config or self._addresses() else open_contexts(self.config_file)

    def _addresses(self) -> Sequence[str]:
        return self.cp_addresses or [
            part for part in os.environ.get("RAFTMESH_CP_ADDRESS", "").split(",") if part
        ]


@dataclass(frozen=True)
class TargetConnection(Connection):
    """The same, for a command whose --ca-cert-file is about a second control plane."""

    cp_ca_cert_file: str = flag("--cp-ca-cert-file", type=FILE, default="", help=_CA_HELP)


connection_options = pass_flags(Connection, "connection")


def served_kinds(body: Any) -> list[dict[str, Any]] | None:
    """The kinds in a response of `/_resources`, with those that only raftmesh has; None if it is no such response."""
    if not isinstance(body, dict) or not isinstance(body.get("resources"), list):
        return None
    own = body.get("raftmesh")
    more = own.get("resources") if isinstance(own, dict) else None
    return [
        each for each in (*body["resources"], *(more or ())) if isinstance(each, dict) and each.get("name")
    ]


def kind_of(argument: str) -> Kind:
    """The kind that a TYPE argument names, by its singular, plural, path or kind name."""
    # Declaring the kinds is a sixth of the time of a command, and many commands name none.
    from mesh.kinds.removed import removed_kind
    from mesh.registry import KINDS, kind_by_arg

    kind = kind_by_arg(argument)
    if kind is None:
        if removed := removed_kind(argument):
            raise CommandError(removed.detail)
        allowed = ", ".join(sorted(kind.arg for kind in KINDS.values() if kind.arg))
        raise CommandError(f"unknown TYPE: {argument}. Allowed values: {allowed}")
    return kind


def path_of(kind: Kind, mesh: str, name: str = "") -> str:
    """The API path of a kind's collection, or of one resource in it."""
    base = f"/meshes/{mesh}/{kind.path}" if kind.scope == "mesh" else f"/{kind.path}"
    return f"{base}/{name}" if name else base


def all_items(client: Client, path: str, params: Mapping[str, str] | None = None) -> list[Mapping[str, Any]]:
    """Every item of a list, from all of its pages. Raises CommandError if the response is not a list."""
    found: list[Mapping[str, Any]] = []
    offset = "0"
    while True:
        asked = {**(params or {}), "size": str(PAGE_SIZE), "offset": offset}
        page = client.call("GET", path, params=asked).body
        items = page.get("items") if isinstance(page, dict) else None
        if not isinstance(items, list) or not all(isinstance(item, dict) for item in items):
            raise CommandError(f"{path}: the response is not a list of resources")
        found += items
        if len(found) > ITEMS_MAX:
            raise CommandError(f"{path}: more than {ITEMS_MAX} resources")
        if not page.get("next"):
            return found
        following = parse_qs(urlsplit(str(page["next"])).query).get("offset", [""])[0]
        if not following.isdecimal() or int(following) <= int(offset):
            raise CommandError(f"{path}: the link to the next page is invalid: {str(page['next'])[:200]}")
        offset = following
