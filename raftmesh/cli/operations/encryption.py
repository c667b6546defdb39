"""`raftmesh encryption`: creates master keys, shows the state of the encryption at rest, and rotates its keys."""

from __future__ import annotations

import argparse
import os
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from cp.pki.encryption.master_keys import new_master_key
from mesh.formats.durations import parse_s
from raftmesh.cli.common import add_connection_flags, client_of, guarded, render
from raftmesh.cli.errors import CommandError
from raftmesh.cli.tables import table
from raftstore.private_files import private_file

PATH = "/cluster/encryption"
POLL_S = 0.3


def register(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    """Add `encryption` with its subcommands."""
    group = commands.add_parser("encryption", help="encrypt secrets in the log, snapshots and backups")
    actions = group.add_subparsers(dest="action", required=True, metavar="ACTION")
    parser = actions.add_parser("new-key", help="create a master key")
    parser.add_argument(
        "--file",
        type=Path,
        help="add it at the top of this file, which is created if needed (default: print it)",
    )
    parser.set_defaults(handler=guarded(new_key))

    parser = actions.add_parser("status", help="show what is encrypted, and which replicas have which keys")
    parser.add_argument(
        "-o", "--output", choices=("table", "yaml", "json"), default="table", help="the format of the output"
    )
    add_connection_flags(parser)
    parser.set_defaults(handler=guarded(status))

    parser = actions.add_parser("rotate", help="encrypt all secrets with a new key, and remove the older log")
    parser.add_argument(
        "--master-key", default="", metavar="ID", help="default: the first in the replica's settings"
    )
    parser.add_argument(
        "--force", action="store_true", help="although replicas lack that key; they will be locked"
    )
    parser.add_argument(
        "--wait", default="2m", metavar="DURATION", help="how long to wait for its end (2m); 0s: not"
    )
    add_connection_flags(parser)
    parser.set_defaults(handler=guarded(rotate))


def new_key(args: argparse.Namespace) -> int:
    if args.file is None:
        print(new_master_key())
        return 0
    try:
        _prepend(args.file.resolve(), f"{new_master_key()}\n".encode())
    except OSError as error:
        raise CommandError(f"--file {args.file}: cannot write: {error.strerror}") from None
    print(f"added a key to {args.file}; copy it to all replicas, and to a safe place apart from your backups")
    return 0


def _prepend(path: Path, line: bytes) -> None:
    """Replace the file in one step, with its owner and mode: replicas read it at any time, and need its older keys."""
    with private_file(path) as file:
        file.write(line)
        if path.exists():
            file.write(path.read_bytes())
            before = path.stat()
            os.fchown(file.fileno(), before.st_uid, before.st_gid)
            os.fchmod(file.fileno(), before.st_mode)


def status(args: argparse.Namespace) -> int:
    state = client_of(args).call("GET", PATH).body
    print(_summary(state) if args.output == "table" else render(state, args.output).rstrip())
    return 0


def rotate(args: argparse.Namespace) -> int:
    try:
        wait_s = parse_s(args.wait)
    except ValueError as error:
        raise CommandError(f"--wait: {error}") from None
    client, deadline = client_of(args), time.monotonic() + wait_s
    state = client.call(
        "POST", f"{PATH}/rotate", body={"masterKey": args.master_key, "force": args.force}
    ).body
    while state["state"] != "on" and time.monotonic() < deadline:
        time.sleep(POLL_S)
        state = client.call("GET", PATH).body
    print(_summary(state))
    if state["state"] != "on" and wait_s:
        raise CommandError(
            f"the rotation has not ended within {args.wait}, and continues; see `raftmesh encryption status`"
        )
    return 0


def _summary(state: Mapping[str, Any]) -> str:
    lines = [f"encryption: {state['state']}"]
    if state["masterKey"]:
        done = f"{state['records'] - state['pendingRecords']} of {state['records']} records"
        lines.append(
            f"{done} are encrypted with data key {state['dataKey']}, under master key {state['masterKey']}"
        )
    else:
        lines.append(f"{state['records']} records that may hold secrets are stored in plain text")
    rows = [
        (each["id"], ", ".join(each["masterKeys"]) or "-", "yes" if each["purged"] else "no")
        for each in state["replicas"]
    ]
    lines.append(table(("REPLICA", "MASTER KEYS", "OLDER LOG REMOVED"), rows).rstrip())
    return "\n".join(lines + [f"warning: {each}" for each in state["warnings"]])
