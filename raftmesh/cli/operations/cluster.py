"""`raftmesh cluster`: show and change the members and the leader of the cluster, through any replica's API.

A change of members is a request: the log keeps the desired members, and the leader carries the change out
(raftstore/state/membership_record.py). So an interrupted command has either done nothing, or its change is
completed without it, and `cluster members` shows pending changes.
"""

import contextlib
import sys
import time
from pathlib import Path

import click
from msgspec import UNSET

from mesh.analysis.upgrade_order import LAST_STEPS
from mesh.formats.durations import format_s
from raftmesh.cli.command import group
from raftmesh.cli.common import Connection, connection_options
from raftmesh.cli.errors import CommandError
from raftmesh.cli.operations.rotate_keys import rotate_keys
from raftmesh.cli.output import pluralize, show, warn
from raftmesh.cli.parameters import DURATION, PATH, TABLE, exclusive, output_option
from raftmesh.cli.tables import table
from raftmesh.client.client import Client
from raftmesh_api.cluster import (
    ADD_MEMBER,
    CREATE_REPLICA_TOKEN,
    DISCARD_UNREADABLE,
    FINISH_UPGRADE,
    GET_CLUSTER,
    GET_PROGRESS,
    PROMOTE_MEMBER,
    REMOVE_MEMBER,
    TRANSFER_LEADER,
    ClusterMember,
    ClusterStatus,
    LeaderTransfer,
    NewMember,
    ReplicaToken,
    ReplicaTokenRequest,
    Role,
)
from raftmesh_api.transport.join_token import parse_join_token
from raftmesh_base.private_files import keeping_owner
from raftstore.errors import StoreError

USUAL_REPLICAS = 3
RESTART_TIMEOUT_S = 120.0
RESTART_POLL_S = 0.3

_id_argument = click.argument("node_id", metavar="ID", help="the replica's raft.nodeId")
_replace_option = click.option(
    "--replace", "replaced", default="", metavar="ID", help="the dead voter that it replaces"
)
_RAFT_ADDRESS = "the address at which other replicas reach its Raft port"


@group()
def cluster() -> None:
    """Show and change the members of the cluster."""


cluster.add_command(rotate_keys)


# --- showing ---------------------------------------------------------------------------------


@cluster.command()
@output_option((*TABLE, "name"))
@connection_options
def members(output: str, connection: Connection) -> None:
    """List the replicas, as one of them sees them."""
    client = connection.client()
    status = client.request(GET_CLUSTER)
    if output != "table":
        show(output, status, *(member.id for member in status.members))
        return
    indexes = _log_indexes(client, status)
    rows = [_row(member, indexes.get(member.id)) for member in status.members]
    sys.stdout.write(table(("ID", "ADDRESS", "ROLE", "CONNECTED", "LOG", "PENDING"), rows))
    if not status.has_quorum:
        warn(f"{status.id} has no quorum; this is the last state that it received")
    if status.read_only_reason:
        warn(f"{status.id} rejects writes: {status.read_only_reason}")
    if status.stale_reason:
        warn(f"{status.id} does not serve new proxies: {status.stale_reason}")


def _log_indexes(client: Client, status: ClusterStatus) -> dict[str, int]:
    """Return the log index that each member is known to have reached."""
    indexes = {member.id: member.match_index for member in status.members if member.match_index is not None}
    indexes[status.id] = status.durable_index
    # Only the leader tracks the logs of the others, so a follower has to query them.
    if any(member.connected and member.id not in indexes for member in status.members):
        with contextlib.suppress(CommandError):
            return client.request(GET_PROGRESS).indexes | indexes
    return indexes


def _row(member: ClusterMember, index: int | None) -> tuple[str, ...]:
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
        (replica.id, replica.role, replica.release or "unknown", str(replica.version or "unknown"))
        for replica in replicas
    ]
    print(f"Cluster version: {version}\nLeader: {status.leader or 'none'}")
    sys.stdout.write(table(("ID", "ROLE", "RELEASE", "NEWEST VERSION"), rows))
    target = max((replica.version or 0 for replica in replicas), default=0)
    if target > version:
        older = ", ".join(replica.id for replica in replicas if (replica.version or 0) < target)
        first_step = f"run the new release on {older}; after the replicas, " if older else ""
        print(f"The upgrade is not finished: {first_step}{LAST_STEPS}")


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
        lines = [f"the cluster is now at version {response.version}; older releases are refused from now on"]
        lines += (
            f"{name} now takes precedence over the initial policies" for name in response.effective_policies
        )
        show(output, response, "\n".join(lines))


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
    warn("its disk has the keys of the cluster; erase it, or run `raftmesh cluster rotate-keys`")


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
@click.option(
    "--uses",
    type=click.IntRange(1, 64),
    help="the number of replicas that may join (default: enough to reach three, at least 1)",
)
@click.option("--observer", is_flag=True, help="the replicas serve the API and proxies, but do not vote")
@click.option(
    "--replace", "replaced", default="", metavar="ID", help="the voter to replace (default: a lost one)"
)
@click.option("--node-id", default="", metavar="ID", help="valid only for the replica with this raft.nodeId")
@click.option(
    "--valid-for",
    "valid_s",
    type=DURATION,
    default="1h",
    help="how long the token is valid, e.g. 10m; at most 7d (default: 1h)",
)
@output_option()
@connection_options
def token(
    uses: int | None,
    observer: bool,
    replaced: str,
    node_id: str,
    valid_s: float,
    output: str,
    connection: Connection,
) -> None:
    """Create a token with which new replicas join."""
    exclusive({"--observer": observer, "--replace": replaced})
    if uses is None:
        is_for_one = observer or replaced or node_id
        uses = 1 if is_for_one else _missing_replicas(connection.client().request(GET_CLUSTER))
    body = ReplicaTokenRequest(
        "observer" if observer else "voter", node_id, replaced, format_s(valid_s), uses
    )
    issued = connection.client().request(CREATE_REPLICA_TOKEN, body)
    if not issued.token:
        print("The replica restarts once to accept others; its proxies keep serving.", file=sys.stderr)
        issued = _token_after_restart(connection, body)
    show(output, issued, issued.token)
    addresses = ", ".join(parse_join_token(issued.token, "replica").addresses)
    print(
        f"Valid for {pluralize(uses, 'replica')} and {body.valid_for}, at {addresses}.\n"
        "On each new host, run: raftmesh cp run --join TOKEN",
        file=sys.stderr,
    )


def _missing_replicas(status: ClusterStatus) -> int:
    return max(1, USUAL_REPLICAS - sum(member.connected for member in status.members))


def _token_after_restart(connection: Connection, body: ReplicaTokenRequest) -> ReplicaToken:
    deadline = time.monotonic() + RESTART_TIMEOUT_S
    reason = "it has not stopped"
    while time.monotonic() < deadline:
        time.sleep(RESTART_POLL_S)
        try:
            # Each attempt has a new client, because the restart changes the local token.
            issued = connection.client().request(CREATE_REPLICA_TOKEN, body)
        except CommandError as error:
            reason = str(error)
            continue
        if issued.token:
            return issued
    raise CommandError(f"the replica has not restarted ({reason}); see its log, and run this command again")


# --- a lost quorum -----------------------------------------------------------------------------


@cluster.command("recover")
@click.option("--data-dir", type=PATH, help="raft.dataDir of the stopped replica; omit it in a replica's pod")
@click.option(
    "--unsafe-new-cluster",
    is_flag=True,
    help="make it the only voter; writes that it had not received are lost",
)
@output_option()
@connection_options
def recover_cluster(
    connection: Connection, data_dir: Path | None, unsafe_new_cluster: bool, output: str
) -> None:
    """Continue with one replica after a majority of voters is permanently lost."""
    if data_dir is None:
        # Other commands start sooner without these imports.
        from raftmesh.cli.operations.pod_recovery import recover_in_pod

        recover_in_pod(connection, output, is_confirmed=unsafe_new_cluster)
        return
    from raftstore.replica import offline_recovery

    try:
        report = offline_recovery.verify(data_dir)
        term, index = report.last
        warning = (
            f"{report.node_id} has everything up to entry {index} of term {term}. Any later writes are lost. "
            "The other replicas must never start again with their old data: they would form a second cluster. "
            "If several replicas survived, first read `raftmesh docs operations/backup#a-lost-quorum`"
        )
        if not unsafe_new_cluster:
            raise CommandError(f"{warning}; to continue, add --unsafe-new-cluster")
        with keeping_owner(data_dir):
            offline_recovery.new_cluster(data_dir)
    except (StoreError, OSError) as error:
        raise CommandError(str(error)) from error
    print(f"Warning: {warning}.", file=sys.stderr)
    show(
        output,
        {"nodeId": report.node_id, "term": term, "index": index},
        f"{report.node_id} is now the only voter of a new cluster; start it, then add new replicas",
    )
