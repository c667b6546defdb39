"""Connection flags and warning output, shared by the commands that call the API."""

import contextlib
import gc
import logging
import sys
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import click

from raftmesh.cli.errors import CommandError
from raftmesh.cli.kinds import kind_of
from raftmesh.cli.output import warn
from raftmesh.cli.parameters import DURATION, FILE, flag, pass_flags
from raftmesh.client.client import Client
from raftmesh.client.contexts import (
    ContextFile,
    ControlPlane,
    addresses_in_environment,
    default_path,
    select_control_plane,
)
from raftmesh.client.discovery import Discovery, discovery_for
from raftmesh.client.errors import ApiError
from raftmesh.client.kinds import ResourceKind

LOG_LEVELS = ("off", "info", "debug")
# The first request imports urllib3; collecting garbage meanwhile, every 700 objects, costs 5 % of a short command.
_GC_OBJECTS = 50_000
_CA_HELP = "the CA of the API (PEM), for https"


class _Warnings(logging.Handler):
    """Prints the client's warnings as a command prints its own."""

    def emit(self, record: logging.LogRecord) -> None:
        warn(record.getMessage())


logging.getLogger("raftmesh.client").addHandler(_Warnings(logging.WARNING))


class _CommandClient(Client):
    """A client that looks up kinds in this release's registry, which saves each command a request."""

    def _find_kind(self, name: str) -> ResourceKind:
        return kind_of(name)


def kept_discovery(control_plane: ControlPlane) -> Discovery | None:
    """Return the replica discovery, with a disk cache that all of this user's commands share. Raises CommandError."""
    try:
        directory = default_path().with_name("replicas")
    except RuntimeError:  # the user of a container may have no home directory
        directory = None
    return discovery_for(control_plane, directory)


def open_contexts(config_file: str) -> ContextFile:
    """Read the file of --config-file, or the default one. Raises CommandError."""
    return ContextFile(Path(config_file) if config_file else default_path())


def save_contexts(file: ContextFile) -> None:
    """Replace the file atomically, readable by its owner only: it may hold tokens. Raises CommandError."""
    import yaml

    from raftmesh_base.private_files import write_private  # most commands only read the file

    try:
        file.path.parent.mkdir(parents=True, exist_ok=True)
        write_private(file.path, yaml.safe_dump(file.document, sort_keys=False).encode())
    except OSError as error:
        raise CommandError(f"{file.path}: cannot write the configuration: {error.strerror}") from None


def complete_contexts(ctx: click.Context, param: click.Parameter, incomplete: str) -> list[str]:
    """Complete the name of a context."""
    try:
        contexts = open_contexts(ctx.params.get("config_file") or "").document["contexts"] or []
    except CommandError:
        return []
    return [context["name"] for context in contexts if context["name"].startswith(incomplete)]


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
        "--cp-address", multiple=True, metavar="URL", help="an API address; can be repeated"
    )
    cp_ca_cert_file: str = flag("--ca-cert-file", type=FILE, default="", help=_CA_HELP)
    timeout_s: float = flag(
        "--api-timeout", type=DURATION, default="1m", help="timeout for each request, e.g. 30s (default: 1m)"
    )
    log_level: str = flag(
        "--log-level",
        type=click.Choice(LOG_LEVELS),
        default="off",
        help="what this command logs to standard error",
    )

    def client(self, *, at: str = "", control_plane: ControlPlane | None = None) -> Client:
        """Return an API client. Raises CommandError.

        Args:
            at: A past log index or time at which to read.
            control_plane: Use exactly these addresses. By default, the client uses those of the selected control plane
                and of the replicas that commands have discovered.
        """
        gc.set_threshold(_GC_OBJECTS)
        selected = control_plane or self.control_plane()
        discovery = None if control_plane else kept_discovery(selected)
        return _CommandClient(selected, timeout_s=self.timeout_s, at=at, discovery=discovery)

    def control_plane(self) -> ControlPlane:
        """Return the control plane that flags, environment and context name. Raises CommandError."""
        if self.log_level != "off":
            logging.basicConfig(
                stream=sys.stderr, level=self.log_level.upper(), format="%(levelname)s %(message)s"
            )
        file = None if self.no_config else Path(self.config_file or default_path())
        return select_control_plane(self.cp_addresses, file, self.context, self.cp_ca_cert_file)

    def context_file(self) -> ContextFile | None:
        """Return the file that names the control plane; None if flags or the environment do."""
        is_named_elsewhere = self.no_config or self.cp_addresses or addresses_in_environment()
        return None if is_named_elsewhere else open_contexts(self.config_file)


@dataclass(frozen=True)
class TargetConnection(Connection):
    """The connection flags for a command whose --ca-cert-file applies to a second control plane."""

    cp_ca_cert_file: str = flag("--cp-ca-cert-file", type=FILE, default="", help=_CA_HELP)


connection_options = pass_flags(Connection, "connection")


@contextlib.contextmanager
def unless_refused() -> Iterator[None]:
    """Skip the rest of the block if this user may not read a part, or this control plane does not have it."""
    try:
        yield
    except ApiError as error:
        if error.status >= 500:
            raise


def served_kinds(body: Any) -> list[dict[str, Any]] | None:
    """Return the kinds in a `/_resources` response, including raftmesh's own; None if the body is malformed."""
    if not isinstance(body, dict) or not isinstance(body.get("resources"), list):
        return None
    own = body.get("raftmesh")
    more = own.get("resources") if isinstance(own, dict) else None
    return [
        kind for kind in (*body["resources"], *(more or ())) if isinstance(kind, dict) and kind.get("name")
    ]
