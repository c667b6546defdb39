"""`raftmesh zone join`: connect a running zone with a global control plane, without a restart.

Each step looks at the present state, so an interrupted command is continued by running it again.

With a join token, the zone's control plane talks to Global (cp/zones/enrollment/). The command checks both sides,
reserves the zone's name at Global, gives that name to the cluster, and lets it join.

Kuma has no join tokens, so the command can also use Global's API as an administrator. It then compares both sides,
and asks for confirmation before these steps:

1. Global issues a token for the zone, and the zone checks that it reaches Global, which admits it.
2. What the zone's proxies need, and Global lacks, is copied there: meshes with their CAs and signing keys.
3. The zone records the link. Its replicas follow at once.
4. The command waits until both sides are connected.
"""

import contextlib
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import click
import msgspec

from mesh.documents.federation import KINDS_TO_COPY, KINDS_TO_RETURN, kept_from
from mesh.registry import KINDS
from mesh.signing_secrets import TOKEN_KEY
from raftmesh.cli.command import command
from raftmesh.cli.common import (
    Connection,
    TargetConnection,
    complete_contexts,
    connection_options,
    open_contexts,
    served_kinds,
)
from raftmesh.cli.errors import CommandError
from raftmesh.cli.migration.selection import copy_operation
from raftmesh.cli.names import qualified_name
from raftmesh.cli.operations.multizone.zone_comparison import Comparison, compare, join_errors
from raftmesh.cli.operations.multizone.zone_name import name_zone, preview_naming
from raftmesh.cli.output import Progress, confirm_write, narration, pluralize, show
from raftmesh.cli.parameters import (
    DURATION,
    PATH,
    TABLE,
    exclusive,
    flag,
    output_option,
    pass_flags,
    yes_option,
)
from raftmesh.cli.resources.export import read
from raftmesh.cli.resources.prune import key_of
from raftmesh.client.client import Client, path_of
from raftmesh.client.contexts import ControlPlane, address_of, token_in_environment
from raftmesh.client.errors import NotFound
from raftmesh_api.transport.join_token import InvalidJoinToken, is_join_token, parse_join_token
from raftmesh_api.transport.user_files import read_pem, read_text, read_token
from raftmesh_api.zones import (
    CHECK_GLOBAL_LINK,
    ENROLL_ZONE,
    GET_GLOBAL_LINK,
    GET_ZONE_LINK,
    JOIN_GLOBAL,
    LEAVE_GLOBAL,
    TAKE_OVER_ZONE,
    EnrolledZone,
    EnrollmentStep,
    JoinRequest,
    ZoneEnrollment,
)

TOKEN_VALID_FOR = "87600h"
CONTEXT_CHARS_MAX = 300
POLL_S = 0.5


@dataclass(frozen=True, slots=True)
class Sides:
    """The joining zone and the global control plane.

    Attributes:
        name: The zone's name.
        cluster: Global's cluster ID.
        is_kuma: Whether Global runs Kuma.
        kds: Global's KDS settings.
        version: Global's Kuma version.
        ca_file: The CA file that verifies Global's API; "" for none.
    """

    zone: Client
    global_: Client
    name: str
    cluster: str
    is_kuma: bool
    kds: Mapping[str, Any]
    version: str
    ca_file: str


@dataclass(frozen=True)
class JoinFlags:
    """How the zone connects to Global."""

    addresses: Sequence[str] = flag(
        "--address", multiple=True, metavar="URL", help="where zones connect, e.g. grpcs://global:5685"
    )
    ca_cert_file: Path | None = flag(
        "--ca-cert-file",
        type=PATH,
        help="the CA that verifies Global at that address, and at a URL in GLOBAL (default: that of the context)",
    )
    skip_verify: bool = flag(
        "--skip-verify", is_flag=True, help="do not verify that certificate (tests only)"
    )
    token_file: Path | None = flag(
        "--token-file", type=PATH, help="the zone's token (default: Global issues one)"
    )
    prefer: str | None = flag(
        "--prefer",
        type=click.Choice(("zone", "global")),
        help="which side wins when both have different versions of a resource",
    )
    wait_s: float = flag(
        "--timeout", type=DURATION, default="1m", help="how long to wait for the connection (default: 1m)"
    )


@command()
@output_option()
@connection_options
def leave(output: str, connection: Connection) -> None:
    """Disconnect this zone from Global; it keeps all its resources."""
    connection.client().request(LEAVE_GLOBAL)
    show(output, {"connected": False}, "the zone is now standalone, and has kept its resources")


@command()
@click.argument(
    "target",
    metavar="[TOKEN|GLOBAL]",
    default="",
    envvar="RAFTMESH_ZONE_JOIN_TOKEN",
    shell_complete=complete_contexts,
    help="from `raftmesh zone join-token`; for a Kuma Global, the URL of its API or the name of a context",
)
@click.option("--join-token-file", type=PATH, help="a file with TOKEN; RAFTMESH_ZONE_JOIN_TOKEN works, too")
@pass_flags(JoinFlags)
@yes_option
@output_option(TABLE)
@pass_flags(TargetConnection, "connection")
def join(
    target: str,
    join_token_file: Path | None,
    flags: JoinFlags,
    yes: bool,
    output: str,
    connection: Connection,
) -> None:
    """Connect this running cluster with a global control plane.

    The exit status is 1 if something must be decided first, or the zone does not connect in time.
    """
    exclusive({"TOKEN": target, "--join-token-file": join_token_file}, required=True)
    if join_token_file:
        token = read_text(join_token_file, f"--join-token-file {join_token_file}", CommandError)
        _join_with_token(token, flags, output, connection)
    # Another kind of token, or one without its beginning, must not be printed as an unknown context.
    elif is_join_token(target) or len(target) > CONTEXT_CHARS_MAX:
        _join_with_token(target, flags, output, connection)
    else:
        _join_as_administrator(target, flags, yes, output, connection)


def _join_with_token(token: str, flags: JoinFlags, output: str, connection: Connection) -> None:
    _check_token_flags(token, flags)
    client = connection.client()

    def enroll(step: EnrollmentStep) -> EnrolledZone:
        return client.request(
            ENROLL_ZONE, ZoneEnrollment(token, step, prefer_global=flags.prefer == "global")
        )

    checked = enroll("check")
    name = checked.zone
    conflicts = list(checked.conflicts)
    try:
        naming = preview_naming(client, name)
    except CommandError as error:
        conflicts.append(str(error))
    if conflicts:
        raise CommandError(
            "\n* ".join([f"this cluster cannot join as {name}, and nothing was changed:", *conflicts])
        )
    with narration(output):
        # A name cannot be changed again, so Global must grant it first.
        enroll("reserve")
        for line in (*naming, *_kept_resource_lines(client, name, checked.cluster)):
            print(line)
        name_zone(client, name, flags.wait_s)
        joined = enroll("join")
        for resource in joined.copied:
            print(f"copied to Global: {resource}")
        for notice in joined.notices:
            print(notice)
    _wait(client, name, flags.wait_s)
    _show_connected(output, name, joined.cluster, len(joined.copied))


def _check_token_flags(token: str, flags: JoinFlags) -> None:
    """Raise CommandError for a damaged token, and for flags that only apply to Global's administrators."""
    try:
        parse_join_token(token, "zone")
    except InvalidJoinToken as error:
        raise CommandError(f"TOKEN: {error}") from None
    excluded = {
        "--address": flags.addresses,
        "--ca-cert-file": flags.ca_cert_file,
        "--skip-verify": flags.skip_verify,
        "--token-file": flags.token_file,
        "--prefer zone": flags.prefer == "zone",
    }
    if given := [name for name, value in excluded.items() if value]:
        raise CommandError(
            f"{', '.join(given)}: omit this with a join token, which has Global's addresses and CA, "
            "and cannot replace Global's resources"
        )


def _show_connected(output: str, name: str, cluster: str, copied: int) -> None:
    document = {"zone": name, "cluster": cluster, "copied": copied, "connected": True}
    show(output, document, f"{name} is connected; see `raftmesh zone status`")


def _join_as_administrator(
    global_api: str, flags: JoinFlags, yes: bool, output: str, connection: Connection
) -> None:
    sides = _sides(connection, global_api, flags)
    link, copied = sides.zone.request(GET_GLOBAL_LINK), 0
    with narration(output):
        if link.by == "join" and link.cluster == sides.cluster:
            print(f"{sides.name} has already joined")
        elif link.by:
            remedy = "multizone.zone.globalAddress" if link.by == "settings" else "`raftmesh zone leave`"
            raise CommandError(f"{sides.name} is a zone of {', '.join(link.addresses)}; see {remedy}")
        else:
            comparison = _compared(flags, sides)
            if not confirm_write(yes):
                return
            copied = _connect(flags, sides, comparison)
    _wait(sides.zone, sides.name, flags.wait_s)
    _show_connected(output, sides.name, sides.cluster, copied)


# --- before anything is written --------------------------------------------------------------


def _sides(connection: Connection, global_api: str, flags: JoinFlags) -> Sides:
    """Query the zone and Global. Raises CommandError if the zone cannot join that control plane."""
    of_global = _control_plane(global_api, flags, connection.config_file)
    zone, global_ = connection.client(), connection.client(control_plane=of_global)
    name = zone.request(GET_GLOBAL_LINK).zone
    try:
        index, config = global_.call("GET", "/").body, global_.call("GET", "/config").body
    except CommandError as error:
        if error.status not in (401, 403):
            raise
        remedy = "set RAFTMESH_GLOBAL_TOKEN to a token of an administrator of Global"
        raise CommandError(f"{global_api}: {error}; {remedy}") from None
    if not isinstance(index, dict) or not isinstance(config, dict):
        raise CommandError(f"{global_api}: not a control plane API")
    overview = global_.call("GET", f"/zones+insights/{name}", missing_ok=True)
    joined = zone.request(GET_GLOBAL_LINK).cluster == index.get("clusterId")
    insight = None if overview.status == 404 or joined else overview.body
    if errors := join_errors(index, config, name, insight):
        raise CommandError("\n* ".join([f"{name} cannot join {global_api}:", *errors]))
    kds = config["multizone"]["global"]["kds"]
    return Sides(
        zone,
        global_,
        name,
        str(index.get("clusterId", "")),
        "raftmesh" not in index,
        kds,
        str(index["version"]),
        of_global.ca_cert_file,
    )


def _control_plane(global_api: str, flags: JoinFlags, config_file: str) -> ControlPlane:
    """Resolve a URL or context name to Global's API. With a URL, the token comes from RAFTMESH_GLOBAL_TOKEN."""
    if "://" in global_api:
        token = token_in_environment("RAFTMESH_GLOBAL_TOKEN")
        ca_file = str(flags.ca_cert_file or "")
        return ControlPlane("global", (address_of(global_api),), ca_file, flags.skip_verify, token=token)
    contexts = open_contexts(config_file)
    try:
        return contexts.current(global_api)
    except CommandError:
        raise CommandError(
            f"GLOBAL: {global_api!r} is neither a URL, such as https://global:5682, nor a context in {contexts.path}"
        ) from None


def _compared(flags: JoinFlags, sides: Sides) -> Comparison:
    """Print what joining changes. Raises CommandError if the operator has to decide something first."""
    served = {kind["name"] for kind in served_kinds(sides.global_.call("GET", "/_resources").body) or ()}
    kinds = [KINDS[name] for name in KINDS_TO_COPY if name in served]
    comparison = compare(read(sides.zone, kinds), read(sides.global_, kinds), sides.version)
    for line in _lines(comparison):
        print(line)
    for line in _kept_resource_lines(sides.zone, sides.name, sides.cluster):
        print(line)
    if comparison.differing and not flags.prefer:
        raise CommandError(
            "both sides have different resources with these names; repeat with --prefer global to keep those of "
            "Global, or with --prefer zone to replace them there, for all its zones"
        )
    return comparison


def _kept_resource_lines(zone: Client, name: str, cluster: str) -> Iterator[str]:
    """Yield a line for each resource that the zone kept when it left this Global, which will now replace it."""
    served = {entry["name"] for entry in served_kinds(zone.call("GET", "/_resources").body) or ()}
    labels, kinds = kept_from(cluster), sorted(served.intersection(KINDS_TO_RETURN))
    kept = [item for kind in kinds for item in zone.list(kind, mesh=None, labels=labels)]
    for document in kept:
        yield f"replaced by the version of Global: {qualified_name(*key_of(document))}"
    if kept:
        yield f"if Global has deleted some of these, they may stay until `raftmesh confirm zone/{name}`"


def _lines(comparison: Comparison) -> Iterator[str]:
    for document in comparison.missing:
        yield f"copied to Global: {qualified_name(*key_of(document))}"
    for differing in comparison.differing:
        yield f"differs on Global: {qualified_name(*differing[:3])}: {differing.effect}"
    if any(item["name"].startswith(TOKEN_KEY) for item in comparison.missing):
        yield "tokens of this zone become valid in all zones; rotate their signing keys on Global afterwards"
    if not comparison.missing and not comparison.differing:
        yield "Global has everything that the proxies of this zone need"


# --- the steps -------------------------------------------------------------------------------


def _connect(flags: JoinFlags, sides: Sides, comparison: Comparison) -> int:
    """Check the link, copy the zone's resources to Global, and join. Returns the number of copied resources."""
    ca_file = flags.ca_cert_file
    body = JoinRequest(
        addresses=tuple(flags.addresses or _addresses(sides)),
        ca=read_pem(ca_file, f"--ca-cert-file {ca_file}", CommandError) if ca_file else "",
        skip_verify=flags.skip_verify,
        token=_token(flags, sides),
        cluster=sides.cluster,
    )
    body = _checked(sides, body)
    print(f"{sides.name} reaches Global at {', '.join(body.addresses)}, and is admitted")
    documents = [*comparison.missing, *(comparison.replacing if flags.prefer == "zone" else ())]
    _copy(sides, documents)
    print(f"copied {pluralize(len(documents), 'resource')} to Global")
    if not sides.is_kuma:
        sides.global_.request(TAKE_OVER_ZONE, zone=sides.name)
    sides.zone.request(JOIN_GLOBAL, body)
    return len(documents)


def _checked(sides: Sides, body: JoinRequest) -> JoinRequest:
    """Return a join request with which the zone can reach Global. Raises CommandError.

    The API's CA is tried first if none was given, but the KDS port may use a different one.
    """
    links = [body]
    if sides.ca_file and not body.ca and not body.skip_verify and body.addresses[0].startswith("grpcs"):
        links.insert(
            0, msgspec.structs.replace(body, ca=read_pem(sides.ca_file, sides.ca_file, CommandError))
        )
    errors = []
    for link in links:
        try:
            sides.zone.request(CHECK_GLOBAL_LINK, link)
        except CommandError as error:
            errors.append(error)
        else:
            return link
    raise errors[0]


def _copy(sides: Sides, documents: Sequence[Any]) -> None:
    """Write documents to Global. A raftmesh Global gets one transaction, so a Mesh never exists without its keys."""
    if documents and not sides.is_kuma:
        sides.global_.transact(map(copy_operation, documents))
        return
    for document in documents:
        kind, mesh, name = key_of(document)
        sides.global_.call("PUT", path_of(KINDS[kind], mesh, name), body=document)


def _token(flags: JoinFlags, sides: Sides) -> str:
    if flags.token_file:
        return read_token(flags.token_file, f"--token-file {flags.token_file}", CommandError)
    body = {"zone": sides.name, "scope": ["cp"], "validFor": TOKEN_VALID_FOR}
    return str(sides.global_.call("POST", "/tokens/zone", body=body).body)


def _addresses(sides: Sides) -> Iterator[str]:
    """Yield Global's KDS URLs, derived from its API hosts and KDS settings."""
    scheme = "grpcs" if sides.kds.get("tlsEnabled", True) else "grpc"
    for address in sides.global_.addresses:
        host = urlsplit(address).hostname or ""
        yield f"{scheme}://{f'[{host}]' if ':' in host else host}:{sides.kds['grpcPort']}"


def _wait(zone: Client, name: str, timeout_s: float) -> None:
    """Wait until the zone is connected. Raises CommandError with the reason if it is not in time."""
    deadline, reason = time.monotonic() + timeout_s, "no attempt has been made yet"
    with Progress() as progress:
        while time.monotonic() < deadline:
            with contextlib.suppress(NotFound):  # this replica has not applied the join yet
                link = zone.request(GET_ZONE_LINK, zone=name)
                if link.connected:
                    return
                reason = link.last_error or reason
            progress.show(f"waiting for the connection: {reason}")
            time.sleep(POLL_S)
    raise CommandError(f"{name} has joined, but is not connected after {timeout_s:g} s: {reason}")
