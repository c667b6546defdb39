"""`raftmesh cluster`: show and change the members and the leader of the cluster, through any replica's API.

A change of members is a request: the log keeps the desired members, and the leader carries the change out
(raftstore/state/membership_record.py). So an interrupted command has either done nothing, or its change is
completed without it, and `cluster members` shows pending changes.
"""

from __future__ import annotations

import argparse
import json
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any
from urllib.parse import quote

import yaml

from mesh.formats.durations import parse_lifetime_s
from raftmesh.cli.client import Client
from raftmesh.cli.common import add_connection_flags, client_of, guarded, render
from raftmesh.cli.contexts import ControlPlane, address_of
from raftmesh.cli.errors import CommandError
from raftmesh.cli.operations import held
from raftmesh.cli.resources.rollback import add_confirmation_flag
from raftmesh.cli.tables import table
from raftstore.build import FIRST_RELEASE, FIRST_VERSION
from raftstore.errors import StoreError
from raftstore.membership import join_protocol
from raftstore.net.certificate_parts import new_ec_key, private_pem
from raftstore.net.certificates import save_node
from raftstore.replica import offline_recovery


def register(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    """Add `cluster` with its subcommands."""
    group = commands.add_parser("cluster", help="show and change the members of the cluster")
    actions = group.add_subparsers(dest="action", required=True, metavar="ACTION")
    for parser in (
        _action(actions, "members", "list the replicas, as one of them sees it", members),
        _action(actions, "status", "show the cluster version, and the release of each replica", versions),
    ):
        parser.add_argument(
            "-o",
            "--output",
            choices=("table", "yaml", "json"),
            default="table",
            help="the format of the output",
        )
    _action(actions, "finish-upgrade", "raise the cluster version; older releases are then refused", finish)
    _action(actions, "discard-unreadable", "delete the records that no replica can read", discard)
    parser = _action(actions, "add", "add a replica that already has its certificate", add)
    parser.add_argument("id", metavar="ID", help="the replica's raft.nodeId")
    parser.add_argument(
        "address", metavar="HOST:PORT", help="the address at which other replicas reach its Raft port"
    )
    parser.add_argument("--voter", action="store_true", help="make it a voter as soon as it has caught up")
    parser.add_argument("--replace", default="", metavar="ID", help="the dead voter that it replaces")
    parser = _action(actions, "promote", "make an observer a voter once it has caught up", promote)
    parser.add_argument("id", metavar="ID", help="the replica's raft.nodeId")
    parser = _action(actions, "remove", "remove a replica; a leader transfers its leadership first", remove)
    parser.add_argument("id", metavar="ID", help="the replica's raft.nodeId")
    parser = _action(actions, "transfer-leader", "make another voter the leader", transfer)
    parser.add_argument("id", metavar="ID", help="the replica's raft.nodeId")
    parser = _action(actions, "token", "create a token with which one new replica can join", token)
    parser.add_argument("--voter", action="store_true", help="make the replica a voter once it has caught up")
    parser.add_argument("--replace", default="", metavar="ID", help="the dead voter that it replaces")
    parser.add_argument(
        "--node-id", default="", metavar="ID", help="valid only for the replica with this raft.nodeId"
    )
    parser.add_argument("--valid-for", default="1h", help="e.g. 10m; at most 168h")
    _register_held(actions)
    _register_join(actions)
    _register_recover(actions)


def _register_held(actions: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    parser = _action(actions, "held", "show the changes that proxies are not sent after a restore", held.held)
    parser.add_argument(
        "-o", "--output", choices=("table", "yaml", "json"), default="table", help="the format of the output"
    )
    add_confirmation_flag(_action(actions, "confirm", "show the held changes, and send them", held.confirm))


def _register_join(actions: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    parser = actions.add_parser("join", help="get a new replica's certificate and print its settings")
    parser.add_argument("--token", required=True, help="the output of `raftmesh cluster token`")
    parser.add_argument(
        "--cp-address", action="append", required=True, metavar="URL", help="API of a replica"
    )
    parser.add_argument(
        "--ca-cert-file",
        default="",
        metavar="FILE",
        help="also verify the API by this CA; the token suffices",
    )
    parser.add_argument("--node-id", required=True, metavar="ID", help="the new replica's raft.nodeId")
    parser.add_argument(
        "--address",
        required=True,
        metavar="HOST:PORT",
        help="the address at which other replicas reach its Raft port",
    )
    parser.add_argument(
        "--tls-dir", required=True, type=Path, help="the directory for the certificate and its key"
    )
    parser.add_argument(
        "--data-dir", default="/var/lib/raftmesh", help="raft.dataDir in the printed settings"
    )
    parser.add_argument("--api-timeout", default="1m", help="timeout of one request, e.g. 30s (default: 1m)")
    parser.set_defaults(handler=guarded(join_cluster))


def _register_recover(actions: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    parser = actions.add_parser(
        "recover", help="continue with one replica after a majority of voters is permanently lost"
    )
    parser.add_argument("--data-dir", required=True, type=Path, help="raft.dataDir of the stopped replica")
    parser.add_argument(
        "--unsafe-new-cluster",
        action="store_true",
        help="make it the only voter; writes that it had not received are lost",
    )
    parser.set_defaults(handler=guarded(recover_cluster))


def _action(
    actions: argparse._SubParsersAction[argparse.ArgumentParser],
    name: str,
    help_text: str,
    handler: Callable[[argparse.Namespace], int],
) -> argparse.ArgumentParser:
    parser = actions.add_parser(name, help=help_text)
    add_connection_flags(parser)
    parser.set_defaults(handler=guarded(handler))
    return parser


# --- showing ---------------------------------------------------------------------------------


def members(args: argparse.Namespace) -> int:
    status = client_of(args).call("GET", "/cluster").body
    if args.output != "table":
        sys.stdout.write(render(status, args.output))
        return 0
    rows = [_row(member, status) for member in status["members"]]
    sys.stdout.write(table(("ID", "ADDRESS", "ROLE", "CONNECTED", "LOG", "PENDING"), rows))
    if not status["hasQuorum"]:
        print(
            f"Warning: {status['id']} has no quorum; this is the last state that it received", file=sys.stderr
        )
    if status["readOnlyReason"]:
        print(f"Warning: {status['id']} rejects writes: {status['readOnlyReason']}", file=sys.stderr)
    if status.get("staleReason"):  # replicas before this release do not report it
        print(f"Warning: {status['id']} does not serve new proxies: {status['staleReason']}", file=sys.stderr)
    return 0


def _row(member: dict[str, Any], status: dict[str, Any]) -> tuple[str, ...]:
    """LOG is the last index known to be in a replica's log: its own, and on the leader everyone's."""
    index = status["durableIndex"] if member["id"] == status["id"] else member["matchIndex"]
    pending = {"voter": "becomes a voter", "removed": "is being removed"}.get(member["wanted"], "-")
    connected = "yes" if member["connected"] else "no"
    address = member["address"] or "-"
    return member["id"], address, member["role"], connected, "-" if index is None else str(index), pending


# --- upgrades --------------------------------------------------------------------------------


def versions(args: argparse.Namespace) -> int:
    status = client_of(args).call("GET", "/cluster").body
    if args.output != "table":
        sys.stdout.write(render(status, args.output))
        return 0
    if "version" not in status:  # release 0.1.0, which runs only at the first version
        status["version"] = FIRST_VERSION
        own = next(member for member in status["members"] if member["id"] == status["id"])
        own |= {"release": FIRST_RELEASE, "version": FIRST_VERSION}
        print(
            f"Warning: {status['id']} does not know the releases of others; ask an upgraded replica",
            file=sys.stderr,
        )
    rows = [
        (each["id"], each["role"], each.get("release") or "unknown", str(each.get("version") or "unknown"))
        for each in status["members"]
    ]
    print(f"Cluster version: {status['version']}\nLeader: {status['leader'] or 'none'}")
    sys.stdout.write(table(("ID", "ROLE", "RELEASE", "NEWEST VERSION"), rows))
    if any((each.get("version") or 0) > status["version"] for each in status["members"]):
        print("The upgrade is not finished: upgrade all replicas, then run `raftmesh cluster finish-upgrade`")
    return 0


def finish(args: argparse.Namespace) -> int:
    client = client_of(args)
    status = client.call("GET", "/cluster").body
    if "version" not in status:
        raise CommandError(f"{status['id']} runs raftmesh {FIRST_RELEASE}: upgrade all replicas first")
    answer = client.call("POST", "/cluster/finish-upgrade").body
    if answer["version"] == answer["previousVersion"]:
        print(f"the cluster is already at version {answer['version']}")
    else:
        print(f"the cluster is now at version {answer['version']}; older releases are refused from now on")
    return 0


def discard(args: argparse.Namespace) -> int:
    answer = client_of(args).call("POST", "/cluster/discard-unreadable").body
    print("\n".join(f"deleted {name}" for name in answer["deleted"]) or "all records can be read")
    if answer["remaining"]:
        print(f"{answer['remaining']} remain; run this command again")
    return 0


# --- changing --------------------------------------------------------------------------------


def add(args: argparse.Namespace) -> int:
    role = "voter" if args.voter or args.replace else "observer"
    body = {"id": args.id, "address": args.address, "role": role, "replaces": args.replace}
    answer = client_of(args).call("POST", "/cluster/members", body=body).body
    done = f"{args.id} is added as {'an observer' if role == 'observer' else 'a voter'}"
    return _print_outcome(answer, f"{done} and replaces {args.replace}" if args.replace else done)


def promote(args: argparse.Namespace) -> int:
    answer = client_of(args).call("POST", f"/cluster/members/{quote(args.id, safe='')}/promote").body
    return _print_outcome(answer, f"{args.id} is a voter")


def remove(args: argparse.Namespace) -> int:
    answer = client_of(args).call("DELETE", f"/cluster/members/{quote(args.id, safe='')}").body
    return _print_outcome(answer, f"{args.id} is removed; its process can be stopped for good")


def transfer(args: argparse.Namespace) -> int:
    client_of(args).call("POST", "/cluster/transfer-leader", body={"to": args.id})
    print(f"{args.id} is the leader")
    return 0


def _print_outcome(answer: dict[str, Any], done: str) -> int:
    pending = answer.get("pending")
    print(f"accepted, in progress: {pending}" if pending else done)
    return 0


# --- joining ---------------------------------------------------------------------------------


def token(args: argparse.Namespace) -> int:
    _seconds("--valid-for", args.valid_for)
    body = {
        "role": "voter" if args.voter or args.replace else "observer",
        "node": args.node_id,
        "replaces": args.replace,
        "validFor": args.valid_for,
    }
    print(client_of(args).call("POST", "/cluster/tokens", body=body).body["token"])
    return 0


def join_cluster(args: argparse.Namespace) -> int:
    """Get a certificate. The token authenticates the response, so the API's certificate need not be verified."""
    timeout_s = _seconds("--api-timeout", args.api_timeout)
    addresses = tuple(map(address_of, args.cp_address))
    api = ControlPlane(addresses=addresses, ca_cert_file=args.ca_cert_file, skip_verify=not args.ca_cert_file)
    client = Client(api, timeout_s=timeout_s)
    try:
        found, key = join_protocol.parse_token(args.token), new_ec_key()
        if (args.tls_dir / f"{args.node_id}.key").exists():
            raise CommandError(
                f"--tls-dir {args.tls_dir}: already has a key of {args.node_id}; use another directory"
            )
        request = join_protocol.make_request(found, args.node_id, args.address, key)
        answer = client.call("POST", "/cluster/join", body=request).body
        if not isinstance(answer, dict):
            raise CommandError("--cp-address: not the API of a raftmesh control plane")
        ca, certificate, voters = join_protocol.check_answer(found, args.node_id, key, answer)
        shared = json.loads(answer.get("settings") or "{}")
        save_node(args.tls_dir, args.node_id, ca, certificate, private_pem(key))
    except (StoreError, OSError) as error:
        raise CommandError(str(error)) from error
    print(f"# certificate of {args.node_id} saved in {args.tls_dir}; add this to its settings and start it")
    sys.stdout.write(yaml.safe_dump(_settings(args, voters) | shared, sort_keys=False))
    return 0


# --- a lost quorum -----------------------------------------------------------------------------


def recover_cluster(args: argparse.Namespace) -> int:
    try:
        found = offline_recovery.verify(args.data_dir)
        term, index = found.last
        warning = (
            f"{found.node_id} has everything up to entry {index} of term {term}. Writes that the cluster "
            "acknowledged after that, if any, are lost. The other replicas must never start again with the "
            "data that they have: they would form a second cluster. Among several survivors, use the one whose "
            "last entry has the highest term and, among equals, the highest index"
        )
        if not args.unsafe_new_cluster:
            raise CommandError(f"{warning}; to continue, add --unsafe-new-cluster")
        offline_recovery.new_cluster(args.data_dir)
    except StoreError as error:
        raise CommandError(str(error)) from error
    print(f"Warning: {warning}.", file=sys.stderr)
    print(f"{found.node_id} is now the only voter of a new cluster; start it, then add new replicas")
    return 0


def _seconds(flag: str, text: str) -> float:
    try:
        return parse_lifetime_s(text)
    except ValueError as error:
        raise CommandError(f"{flag}: {error}") from None


def _settings(args: argparse.Namespace, voters: dict[str, str]) -> dict[str, Any]:
    port = args.address.rpartition(":")[2]
    return {
        "raft": {
            "nodeId": args.node_id,
            "listen": f"0.0.0.0:{port}",
            "advertise": args.address,
            "join": True,
            "peers": [f"{voter}={address}" for voter, address in sorted(voters.items())],
            "tlsDir": str(args.tls_dir.absolute()),
            "dataDir": args.data_dir,
        }
    }
