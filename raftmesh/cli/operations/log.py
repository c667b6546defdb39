"""`raftmesh log`: read the data directory of a stopped replica, without changing it."""

from __future__ import annotations

import argparse
import sys
from pathlib import Path
from typing import Any

import orjson

from raftmesh.cli.common import guarded
from raftmesh.cli.errors import CommandError
from raftstore.codec import CodecError, decode_batch
from raftstore.consensus.entry_types import MEMBERSHIP, NO_OP, Change
from raftstore.errors import StoreError
from raftstore.log import Line, dump
from raftstore.replica import offline_recovery
from raftstore.types import Delete, DeleteScope, Put


def register(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    """Add `log` with its subcommands."""
    group = commands.add_parser("log", help="check or print the log of a data directory, offline")
    actions = group.add_subparsers(dest="action", required=True, metavar="ACTION")
    for name, help_text, handler in (
        ("verify", "check every byte of log and snapshots", verify_command),
        ("dump", "print every record of the log as one line of JSON (without values)", dump_command),
    ):
        parser = actions.add_parser(name, help=help_text)
        parser.add_argument("dir", type=Path, metavar="DIR", help="a raft.dataDir")
        parser.set_defaults(handler=guarded(handler))


def verify_command(args: argparse.Namespace) -> int:
    try:
        found = offline_recovery.verify(args.dir)
    except StoreError as error:
        raise CommandError(str(error)) from error
    log = found.log
    print(f"node {found.node_id} of cluster {found.cluster_id}: the data is intact")
    entries = f"entries {log.first_index} to {log.last_index}" if log.last_index else "no entries"
    print(f"log: {log.segments} segments, {log.records} records, {entries}, committed to {log.commit_index}")
    term, index = found.last
    print(f"last entry: {index} of term {term}")
    print(f"elections: term {log.term}, vote {log.vote or 'none'}")
    for header in found.snapshots:
        print(f"snapshot at {header.index}: {header.records} records, voters {', '.join(header.voters)}")
    if log.torn:
        print(f"torn tail: the last write was interrupted and will be truncated: {log.torn}")
    if found.recovering:
        print("the replica is being rebuilt from its peers, and does not vote until that is complete")
    return 0


def dump_command(args: argparse.Namespace) -> int:
    directory = args.dir / "wal"
    if not directory.is_dir():
        raise CommandError(f"DIR {args.dir}: not a data directory: {directory} does not exist")
    try:
        for line in dump(directory):
            print(orjson.dumps(_described(line)).decode())
        sys.stdout.flush()
    except (StoreError, OSError) as error:
        sys.stdout.flush()
        raise CommandError(str(error)) from error
    return 0


_FIELDS: dict[str, tuple[str, ...]] = {
    "header": ("clusterId", "nodeId", "sequence", "firstIndex"),
    "truncate": ("fromIndex",),
    "hard_state": ("term", "vote"),
    "commit": ("index",),
    "sync": ("epoch", "bytes"),
}


def _described(line: Line) -> dict[str, Any]:
    where = {"segment": line.segment, "offset": line.offset, "type": line.kind}
    if line.kind != "entry":
        return where | dict(zip(_FIELDS.get(line.kind, ()), line.fields, strict=False))
    index, term, command = line.fields
    return where | {"index": index, "term": term, "bytes": len(command)} | _content(command)


def _content(command: bytes) -> dict[str, Any]:
    if command == NO_OP:
        return {"noOp": True}
    try:
        if command[:1] == MEMBERSHIP:
            change = Change.decode(command)
            return {"membership": {"op": change.op, "node": change.node, "voters": change.after}}
        batch = decode_batch(command[1:])
    except (CodecError, ValueError) as error:
        return {"undecodable": str(error)}
    transactions = [
        {
            "requestId": txn.request_id,
            "actor": txn.actor,
            "via": txn.via,
            "guards": len(txn.guards),
            "writes": [_write(write) for write in txn.writes],
        }
        if txn is not None
        else None
        for txn in batch.txns
    ]
    return {"timeMs": batch.time_ms, "transactions": transactions}


def _write(write: Put | Delete | DeleteScope) -> dict[str, Any]:
    if isinstance(write, Put):
        return {"put": list(write.key), "bytes": len(write.value)}
    if isinstance(write, Delete):
        return {"delete": list(write.key)}
    return {"deleteScope": list(write.scope)}
