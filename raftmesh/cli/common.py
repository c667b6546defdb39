"""What the commands that talk to the API share: connection flags, the kind argument, printing."""

from __future__ import annotations

import argparse
import logging
import os
import sys
from collections.abc import Callable, Mapping
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.parse import parse_qs, urlsplit

import orjson

from mesh.formats.durations import parse_s
from raftmesh.cli.client import Client
from raftmesh.cli.contexts import ContextFile, ControlPlane, address_of, default_path
from raftmesh.cli.errors import CommandError

if TYPE_CHECKING:
    from mesh.registry import Kind

PAGE_SIZE = 1_000  # the largest that the API gives
ITEMS_MAX = 1_000_000
OUTPUTS = ("table", "yaml", "json")
LOG_LEVELS = ("off", "info", "debug")


def add_connection_flags(parser: argparse.ArgumentParser, *, ca_flag: str = "--ca-cert-file") -> None:
    """Add the flags that select a control plane: --config-file, --context, --cp-address and others.

    ca_flag: another name, for commands whose --ca-cert-file is about a second control plane.
    """
    add = parser.add_argument
    add("--config-file", default="", help="the file with the contexts (default: ~/.raftmesh/config)")
    add("--no-config", action="store_true", help="ignore the contexts and use the default address")
    add("--context", default="", help="the context to use instead of the current one")
    add("--cp-address", action="append", default=[], metavar="URL", help="an API address; repeat for more")
    add(
        ca_flag, dest="cp_ca_cert_file", default="", metavar="FILE", help="the CA of the API (PEM), for https"
    )
    add("--api-timeout", default="1m", help="timeout of one request, e.g. 30s (default: 1m)")
    add("--log-level", choices=LOG_LEVELS, default="off", help="what this command logs to standard error")


def add_at_flag(parser: argparse.ArgumentParser) -> None:
    """Add --at to a command that reads; `client_of(args, at=args.at)` then reads the past."""
    parser.add_argument(
        "--at", default="", metavar="INDEX|TIME", help="read the state at that log index or time"
    )


def client_of(args: argparse.Namespace, *, at: str = "", control_plane: ControlPlane | None = None) -> Client:
    """The client that the connection flags ask for; with `at`, one that reads the past."""
    return Client(control_plane or control_plane_of(args), timeout_s=timeout_of(args), at=at)


def timeout_of(args: argparse.Namespace) -> float:
    """--api-timeout in seconds; 0 for no limit. Raises CommandError."""
    try:
        return parse_s(args.api_timeout)
    except ValueError as error:
        raise CommandError(f"--api-timeout: {error}") from None


def control_plane_of(args: argparse.Namespace) -> ControlPlane:
    """The control plane that flags, environment and context name. Raises CommandError."""
    token = os.environ.get("RAFTMESH_CP_TOKEN", "")
    if addresses := _addresses(args):
        found = ControlPlane(addresses=tuple(map(address_of, addresses)), token=token)
    else:
        file = context_file_of(args)
        found = file.current(args.context) if file else ControlPlane()
        if found == ControlPlane():  # a user who names a token must not act with the local one
            found = ControlPlane(token=token)
    if args.cp_ca_cert_file:
        if not any(address.startswith("https:") for address in found.addresses):
            remedy = "use an address such as https://HOST:5682"
            raise CommandError(f"the CA has no effect on {found.addresses[0]}, which has no TLS; {remedy}")
        return replace(found, ca_cert_file=args.cp_ca_cert_file, skip_verify=False)
    return replace(found, ca_cert_file=found.ca_cert_file or os.environ.get("RAFTMESH_CP_CA_CERT_FILE", ""))


def context_file_of(args: argparse.Namespace) -> ContextFile | None:
    """The file that the command takes its control plane from; None if flags or the environment choose that."""
    if args.no_config or _addresses(args):
        return None
    return ContextFile(Path(args.config_file) if args.config_file else default_path())


def _addresses(args: argparse.Namespace) -> list[str]:
    return args.cp_address or [part for part in os.environ.get("RAFTMESH_CP_ADDRESS", "").split(",") if part]


def served_kinds(body: Any) -> list[dict[str, Any]] | None:
    """The kinds in a response of `/_resources`, with those that only raftmesh has; None if it is no such response."""
    if not isinstance(body, dict) or not isinstance(body.get("resources"), list):
        return None
    own = body.get("raftmesh")
    more = own.get("resources") if isinstance(own, dict) else None
    return [
        each for each in (*body["resources"], *(more or ())) if isinstance(each, dict) and each.get("name")
    ]


def guarded(handler: Callable[[argparse.Namespace], int]) -> Callable[[argparse.Namespace], int]:
    """Turn a CommandError into one message on standard error and exit status 1."""

    def run(args: argparse.Namespace) -> int:
        level = getattr(args, "log_level", "off")
        if level != "off":
            logging.basicConfig(stream=sys.stderr, level=level.upper(), format="%(levelname)s %(message)s")
        try:
            return handler(args)
        except CommandError as error:
            print(f"Error: {error}", file=sys.stderr)
            return 1

    return run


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


def render(document: Any, output: str) -> str:
    """Indented JSON or YAML, the latter with sorted keys."""
    if output == "json":
        return orjson.dumps(document, option=orjson.OPT_INDENT_2).decode() + "\n"
    from raftmesh.cli.yaml_output import dump

    return dump(document)
