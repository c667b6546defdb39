"""`raftmesh backup` and `raftmesh restore`: the whole store as one file.

A backup is verified while it is received: the file gets its name only after every checksum and the
digest of the whole are correct, and it is on disk. It holds all secrets, so only its owner may read it.
With `-o -` it goes to standard output as it arrives, and only the exit status says whether it is complete.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import os
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import BinaryIO

import msgspec

from cp.net.api_client import FAILURES, ApiClient, decoded, why
from cp.pki.certificates.kept_certificate import restore_certificate
from cp.pki.encryption.envelope import KeyProblem
from cp.pki.encryption.keyring import KEYRING, DataKeys, read_keyring
from cp.runtime.settings.loader import ConfigError, load
from raftmesh.cli.client import TRY_ANOTHER, target_of, tls_context
from raftmesh.cli.common import add_connection_flags, control_plane_of, guarded, timeout_of
from raftmesh.cli.contexts import ControlPlane
from raftmesh.cli.errors import CommandError
from raftmesh.cli.terminal import is_terminal
from raftmesh.cli.transport import RequestFailed
from raftstore.build import TooOld
from raftstore.errors import Corrupt, StoreError
from raftstore.net.certificates import CA_CERT, check_node_id, cluster_id
from raftstore.private_files import private_file
from raftstore.service.backup import read_backup
from raftstore.service.backup import restore as restore_store
from raftstore.state.records import State
from raftstore.state.snapshot import Header, SnapshotReader
from raftstore.types import Record

READ_BYTES = 1 << 18


def register(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    """Add `backup` and `restore`."""
    parser = commands.add_parser("backup", help="save the whole state of the cluster in one file")
    parser.add_argument(
        "-o",
        "--output",
        required=True,
        type=Path,
        metavar="FILE",
        help="the file to write; - for standard output",
    )
    add_connection_flags(parser)
    parser.set_defaults(handler=guarded(backup))

    parser = commands.add_parser("restore", help="create the data directory of a new cluster from a backup")
    parser.add_argument("file", type=Path, metavar="FILE", help="a file of `raftmesh backup`")
    parser.add_argument(
        "--data-dir", required=True, type=Path, help="the replica's raft.dataDir; must be empty"
    )
    parser.add_argument("--node-id", default="cp-1", metavar="ID", help="the replica's raft.nodeId (cp-1)")
    parser.add_argument(
        "--voter",
        action="append",
        default=[],
        metavar="ID",
        help="an initial voter of the new cluster; repeat for each (default: only this replica)",
    )
    parser.add_argument("--tls-dir", type=Path, help="the replica's raft.tlsDir, with a new CA")
    parser.add_argument(
        "--config",
        type=Path,
        metavar="FILE",
        help="the replica's settings, with the key of an encrypted backup",
    )
    parser.set_defaults(handler=guarded(restore))


# --- backup ----------------------------------------------------------------------------------


def backup(args: argparse.Namespace) -> int:
    path: Path = args.output
    if path.is_dir():
        raise CommandError(f"--output {path}: is a directory; must be a file")
    is_piped = str(path) == "-"
    if is_piped and is_terminal(sys.stdout):
        raise CommandError("--output -: standard output is a terminal; redirect it, or name a file")
    reader, size = SnapshotReader("the backup"), 0
    try:
        with _standard_output() if is_piped else private_file(path) as file:

            def take(data: bytes) -> None:
                nonlocal size
                reader.feed(data)
                size += file.write(data)

            asyncio.run(_download(control_plane_of(args), take, timeout_of(args)))
            header = reader.finish().header
    except OSError as error:
        raise CommandError(f"--output {path}: cannot write: {error.strerror or error}") from error
    except TooOld as error:
        raise CommandError(
            "the cluster is newer than this command; use the release of its replicas"
        ) from error
    except StoreError as error:
        raise CommandError(f"the backup was not received completely ({error}); retry") from error
    where = "written to standard output" if is_piped else f"saved in {path}"
    report = f"backup at index {header.index}: {_content(header)}, {size} bytes, {where}"
    print(report, file=sys.stderr if is_piped else sys.stdout)
    return 0


@contextlib.contextmanager
def _standard_output() -> Iterator[BinaryIO]:
    yield sys.stdout.buffer
    sys.stdout.buffer.flush()


def _content(header: Header) -> str:
    return f"{header.records} records of cluster {header.cluster_id}"


async def _download(control_plane: ControlPlane, take: Callable[[bytes], None], timeout_s: float) -> None:
    """Download from the first replica that answers. Raises CommandError, and what `take` raises.

    timeout_s: between two reads, 0 for no limit; the whole backup may take as long as it needs.
    """
    failures: list[str] = []
    tls = tls_context(control_plane)
    async with ApiClient(tls=tls, timeout_s=None, read_timeout_s=timeout_s or None) as api:
        for address in control_plane.addresses:
            begun = False
            try:
                target = await asyncio.to_thread(target_of, control_plane, address, tls, timeout_s)
                async with api.open(
                    "GET", target.url + "/cluster/backup", headers=target.headers
                ) as response:
                    if response.status == 200:
                        begun = True
                        async for data in response.content.iter_chunked(READ_BYTES):
                            take(data)
                        return
                    error = target.error(response.status, await decoded(response))
                if response.status not in TRY_ANOTHER:
                    raise error
                failures.append(f"{address}: {error}")
            except (RequestFailed, *FAILURES) as broken:
                if begun:
                    raise Corrupt(f"{address}: {why(broken)}") from broken
                failures.append(f"{address}: {why(broken)}")
    raise CommandError("cannot reach the control plane: " + "; ".join(failures))


# --- restore ---------------------------------------------------------------------------------


def restore(args: argparse.Namespace) -> int:
    voters = args.voter or [args.node_id]
    try:
        for node_id in (args.node_id, *voters):
            check_node_id(node_id)
        if len(voters) > 1 and args.tls_dir is None:
            raise CommandError(
                "--tls-dir: required with several voters, which use mutual TLS; create a new CA with `raftmesh cert ca`"
            )
        cluster = cluster_id(args.tls_dir / CA_CERT) if args.tls_dir else args.node_id
        records = _decrypted(read_backup(args.file).state, args.config)
        header = restore_store(
            args.file, args.data_dir, cluster_id=cluster, node_id=args.node_id, voters=voters
        )
        kept = None
        if len(voters) == 1:
            kept = restore_certificate(records, args.data_dir)
    except (StoreError, OSError) as error:
        raise CommandError(str(error)) from error
    others = [voter for voter in sorted(voters) if voter != args.node_id]
    print(
        f"restored {header.records} records at index {header.index} into {args.data_dir} for {args.node_id}"
    )
    print(
        "Warning: tokens and signing keys that were revoked or deleted after the backup are valid again, and later "
        "signing keys are lost; see docs/operations.md#tokens-after-a-restore.",
        file=sys.stderr,
    )
    if kept is not None:
        print(f"restored the server's certificate, which proxies trust, as {kept}")
        if args.tls_dir:
            print(f"delete {kept.parent} when all proxies have the new CA (--ca-cert-file)")
    if others:
        print(
            f"before you start it, restore the same file for {', '.join(others)} with the same --voter flags"
        )
    return 0


def _decrypted(state: State, config: Path | None) -> list[Record]:
    """The plain records of a backup; a missing key is thus noticed before anything is written. Raises CommandError."""
    keyring = state.get(KEYRING)
    if keyring is None:
        return list(state.scan())
    try:
        keys = DataKeys(load(config, os.environ).config.encryption)
        asyncio.run(keys.unlock(read_keyring(keyring.value)))
        return [
            msgspec.structs.replace(each, value=keys.plain(each.key, each.value)) for each in state.scan()
        ]
    except (ConfigError, KeyProblem) as error:
        raise CommandError(
            f"the backup is encrypted: {error} (in the file of --config, or the environment)"
        ) from None
