"""`raftmesh cluster`: show and change the members and the leader of the cluster, through any replica's API.

A change of members is a request: the log keeps the desired members, and the leader carries the change out
(raftstore/state/membership_record.py). So an interrupted command has either done nothing, or its change is
completed without it, and `cluster members` shows pending changes.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import click
import yaml
from msgspec import UNSET

from mesh.formats.durations import format_s
from raftmesh.api.cluster import (
    ADD_MEMBER,
    CREATE_REPLICA_TOKEN,
    DISCARD_UNREADABLE,
    FINISH_UPGRADE,
    GET_CLUSTER,
    PROMOTE_MEMBER,
    REMOVE_MEMBER,
    TRANSFER_LEADER,
    ClusterMember,
    ClusterStatus,
    LeaderTransfer,
    NewMember,
    ReplicaTokenRequest,
    Role,
)
from raftmesh.cli.command import group
from raftmesh.cli.common import Connection, connection_options
from raftmesh.cli.errors import CommandError
from raftmesh.cli.output import render, show, warn
from raftmesh.cli.parameters import DURATION, FILE, PATH, TABLE, flag, output_option, pass_flags
from raftmesh.cli.tables import table
from raftmesh.client.client import Client
from raftmesh.client.contexts import ControlPlane, address_of
from raftstore.errors import StoreError
from raftstore.membership import join_protocol
from raftstore.net.certificate_parts import new_ec_key, private_pem
from raftstore.net.certificates import save_node
from raftstore.replica import offline_recovery

_id_argument = click.argument("node_id", metavar="ID", help="the replica's raft.nodeId")
_replace_option = click.option(
    "--replace", "replaced", default="", metavar="ID", help="the dead voter that it replaces"
)
_RAFT_ADDRESS = "the address at which other replicas reach its Raft port"


@group()
def cluster() -> None:
    """Show and change the members of the cluster."""


# --- showing ---------------------------------------------------------------------------------


@cluster.command()
@output_option((*TABLE, "name"))
@connection_options
def members(output: str, connection: Connection) -> None:
    """List the replicas, as one of them sees them."""
    status = connection.client().request(GET_CLUSTER)
    if output != "table":
        show(output, status, *(member.id for member in status.members))
        return
    rows = [_row(member, status) for member in status.members]
    sys.stdout.write(table(("ID", "ADDRESS", "ROLE", "CONNECTED", "LOG", "PENDING"), rows))
    if not status.has_quorum:
        warn(f"{status.id} has no quorum; this is the last state that it received")
    if status.read_only_reason:
        warn(f"{status.id} rejects writes: {status.read_only_reason}")
    if status.stale_reason:
        warn(f"{status.id} does not serve new proxies: {status.stale_reason}")


def _row(member: ClusterMember, status: ClusterStatus) -> tuple[str, ...]:
    """LOG is the last index known to be in a replica's log: its own, and on the leader everyone's."""
    index = status.durable_index if member.id == status.id else member.match_index
    pending = {"voter": "becomes a voter", "removed": "is being removed"}.get(member.wanted, "-")
    connected = "yes" if member.connected else "no"
    address = member.address or "-"
    return member.id, address, member.role, connected, "-" if index is None else str(index), pending


# --- upgrades --------------------------------------------------------------------------------


@cluster.command("status")
@output_option((*TABLE, "name"))
@connection_options
def versions(output: str, connection: Connection) -> None:
    """Show the cluster version, and the release of each replica."""
    status = connection.client().request(GET_CLUSTER)
    if output != "table":
        show(output, status, *(member.id for member in status.members))
        return
    replicas, version = status.members, status.version
    rows = [
        (each.id, each.role, each.release or "unknown", str(each.version or "unknown")) for each in replicas
    ]
    print(f"Cluster version: {version}\nLeader: {status.leader or 'none'}")
    sys.stdout.write(table(("ID", "ROLE", "RELEASE", "NEWEST VERSION"), rows))
    if any((each.version or 0) > version for each in replicas):
        print("The upgrade is not finished: upgrade all replicas, then run `raftmesh cluster finish-upgrade`")


@cluster.command("finish-upgrade")
@output_option()
@connection_options
def finish(output: str, connection: Connection) -> None:
    """Raise the cluster version; older releases are then refused."""
    client = connection.client()
    response = client.request(FINISH_UPGRADE)
    if response.version == response.previous_version:
        show(output, response, f"the cluster is already at version {response.version}")
    else:
        show(
            output,
            response,
            f"the cluster is now at version {response.version}; older releases are refused from now on",
        )


@cluster.command("discard-unreadable")
@output_option()
@connection_options
def discard(output: str, connection: Connection) -> None:
    """Delete the records that no replica can read."""
    response = connection.client().request(DISCARD_UNREADABLE)
    lines = [f"deleted {name}" for name in response.deleted] or ["all records can be read"]
    if response.remaining:
        lines.append(f"{response.remaining} remain; run this command again")
    show(output, response, *lines)


# --- changing --------------------------------------------------------------------------------


@cluster.command()
@_id_argument
@click.argument("address", metavar="HOST:PORT", help=_RAFT_ADDRESS)
@click.option("--voter", is_flag=True, help="make it a voter as soon as it has caught up")
@_replace_option
@output_option()
@connection_options
def add(node_id: str, address: str, voter: bool, replaced: str, output: str, connection: Connection) -> None:
    """Add a replica that already has its certificate."""
    role: Role = "voter" if voter or replaced else "observer"
    response = connection.client().request(ADD_MEMBER, NewMember(node_id, address, role, replaced))
    done = f"{node_id} is added as {'an observer' if role == 'observer' else 'a voter'}"
    _print_outcome(output, response, f"{done} and replaces {replaced}" if replaced else done)


@cluster.command()
@_id_argument
@output_option()
@connection_options
def promote(node_id: str, output: str, connection: Connection) -> None:
    """Make an observer a voter once it has caught up."""
    response = connection.client().request(PROMOTE_MEMBER, id=node_id)
    _print_outcome(output, response, f"{node_id} is a voter")


@cluster.command()
@_id_argument
@output_option()
@connection_options
def remove(node_id: str, output: str, connection: Connection) -> None:
    """Remove a replica; a leader transfers its leadership first."""
    response = connection.client().request(REMOVE_MEMBER, id=node_id)
    _print_outcome(output, response, f"{node_id} is removed; its process can be stopped permanently")


@cluster.command("transfer-leader")
@_id_argument
@output_option()
@connection_options
def transfer(node_id: str, output: str, connection: Connection) -> None:
    """Make another voter the leader."""
    connection.client().request(TRANSFER_LEADER, LeaderTransfer(node_id))
    show(output, {"leader": node_id}, f"{node_id} is the leader")


def _print_outcome(output: str, response: ClusterStatus, done: str) -> None:
    pending = response.pending
    show(output, response, done if pending is UNSET else f"accepted, in progress: {pending}")


# --- joining ---------------------------------------------------------------------------------


@cluster.command()
@click.option("--voter", is_flag=True, help="make the replica a voter once it has caught up")
@_replace_option
@click.option("--node-id", default="", metavar="ID", help="valid only for the replica with this raft.nodeId")
@click.option(
    "--valid-for", "valid_s", type=DURATION, default="1h", help="e.g. 10m; at most 7d (default: 1h)"
)
@output_option()
@connection_options
def token(
    voter: bool, replaced: str, node_id: str, valid_s: float, output: str, connection: Connection
) -> None:
    """Create a token with which one new replica can join."""
    role: Role = "voter" if voter or replaced else "observer"
    body = ReplicaTokenRequest(role, node=node_id, replaces=replaced, valid_for=format_s(valid_s))
    issued = connection.client().request(CREATE_REPLICA_TOKEN, body)
    show(output, issued, issued.token)


@dataclass(frozen=True)
class JoinFlags:
    """The cluster to join, and the new replica."""

    token: str = flag("--token", required=True, help="the output of `raftmesh cluster token`")
    cp_addresses: Sequence[str] = flag(
        "--cp-address", multiple=True, required=True, metavar="URL", help="API of a replica"
    )
    ca_cert_file: str = flag(
        "--ca-cert-file",
        type=FILE,
        default="",
        help="also verify the API with this CA; the token alone is sufficient",
    )
    node_id: str = flag("--node-id", required=True, metavar="ID", help="the new replica's raft.nodeId")
    address: str = flag("--address", required=True, metavar="HOST:PORT", help=_RAFT_ADDRESS)
    tls_dir: Path = flag(
        "--tls-dir", type=PATH, required=True, help="the directory for the certificate and its key"
    )
    data_dir: str = flag(
        "--data-dir", type=FILE, default="/var/lib/raftmesh", help="raft.dataDir in the printed settings"
    )
    timeout_s: float = flag(
        "--api-timeout", type=DURATION, default="1m", help="timeout for each request, e.g. 30s (default: 1m)"
    )


@cluster.command("join")
@pass_flags(JoinFlags)
@output_option(("yaml", "json"), "the format of the settings")
def join_cluster(flags: JoinFlags, output: str) -> None:
    """Get a new replica's certificate, and print its settings."""
    # The token authenticates the response, so the API's certificate need not be verified.
    addresses = tuple(map(address_of, flags.cp_addresses))
    api = ControlPlane(
        addresses=addresses, ca_cert_file=flags.ca_cert_file, skip_verify=not flags.ca_cert_file
    )
    client = Client(api, timeout_s=flags.timeout_s)
    try:
        parsed, key = join_protocol.parse_token(flags.token), new_ec_key()
        if (flags.tls_dir / f"{flags.node_id}.key").exists():
            raise CommandError(
                f"--tls-dir {flags.tls_dir}: already has a key of {flags.node_id}; use another directory"
            )
        request = join_protocol.make_request(parsed, flags.node_id, flags.address, key)
        response = client.call("POST", "/cluster/join", body=request).body
        if not isinstance(response, dict):
            raise CommandError("--cp-address: not a raftmesh control plane API")
        ca, certificate, voters = join_protocol.check_response(parsed, flags.node_id, key, response)
        shared = json.loads(response.get("settings") or "{}")
        save_node(flags.tls_dir, flags.node_id, ca, certificate, private_pem(key))
    except (StoreError, OSError) as error:
        raise CommandError(str(error)) from error
    settings = _settings(flags, voters) | shared
    comment = (
        f"# certificate of {flags.node_id} saved in {flags.tls_dir}; add this to its settings and start it"
    )
    print(
        render(settings, output)
        if output == "json"
        else f"{comment}\n{yaml.safe_dump(settings, sort_keys=False)}",
        end="",
    )


# --- a lost quorum -----------------------------------------------------------------------------


@cluster.command("recover")
@click.option("--data-dir", type=PATH, required=True, help="raft.dataDir of the stopped replica")
@click.option(
    "--unsafe-new-cluster",
    is_flag=True,
    help="make it the only voter; writes that it had not received are lost",
)
@output_option()
def recover_cluster(data_dir: Path, unsafe_new_cluster: bool, output: str) -> None:
    """Continue with one replica after a majority of voters is permanently lost."""
    try:
        report = offline_recovery.verify(data_dir)
        term, index = report.last
        warning = (
            f"{report.node_id} has everything up to entry {index} of term {term}. Writes that the cluster "
            "acknowledged after that, if any, are lost. The other replicas must never start again with the "
            "data that they have: they would form a second cluster. Among several survivors, use the one whose "
            "last entry has the highest term and, among equals, the highest index"
        )
        if not unsafe_new_cluster:
            raise CommandError(f"{warning}; to continue, add --unsafe-new-cluster")
        offline_recovery.new_cluster(data_dir)
    except StoreError as error:
        raise CommandError(str(error)) from error
    print(f"Warning: {warning}.", file=sys.stderr)
    show(
        output,
        {"nodeId": report.node_id, "term": term, "index": index},
        f"{report.node_id} is now the only voter of a new cluster; start it, then add new replicas",
    )


def _settings(flags: JoinFlags, voters: dict[str, str]) -> dict[str, Any]:
    port = flags.address.rpartition(":")[2]
    return {
        "raft": {
            "nodeId": flags.node_id,
            "listen": f"0.0.0.0:{port}",
            "advertise": flags.address,
            "join": True,
            "peers": [f"{voter}={address}" for voter, address in sorted(voters.items())],
            "tlsDir": str(flags.tls_dir.absolute()),
            "dataDir": flags.data_dir,
        }
    }
