"""`raftmesh backup`: save the whole store as one file.

A backup is verified while it is received: the file gets its name only after every checksum and the
digest of the whole are correct, and it is on disk. It holds all secrets, so only its owner may read it.
With `-o -` it goes to standard output as it arrives, and only the exit status says whether it is complete.
"""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import BinaryIO

import click

from raftmesh.cli.command import command
from raftmesh.cli.common import Connection, connection_options
from raftmesh.cli.errors import CommandError
from raftmesh.cli.output import Progress, is_terminal, show
from raftmesh.cli.parameters import PATH, TEXT
from raftmesh.client.client import Client
from raftmesh.client.errors import Unreachable
from raftstore.build import TooOld
from raftstore.errors import Corrupt, StoreError
from raftstore.private_files import private_file, remove_unfinished
from raftstore.state.snapshot import Header, SnapshotReader


@command()
@click.option(
    "-o",
    "--output",
    "path",
    type=PATH,
    required=True,
    metavar="FILE",
    help="the file to write; - for standard output",
)
@click.option("--report", type=click.Choice(TEXT), default="text", help="the format of the report")
@connection_options
def backup(path: Path, report: str, connection: Connection) -> None:
    """Save the whole state of the cluster in one file."""
    if path.is_dir():
        raise CommandError(f"--output {path}: is a directory; must be a file")
    is_piped = str(path) == "-"
    if is_piped and is_terminal(sys.stdout):
        raise CommandError("--output -: standard output is a terminal; redirect it, or specify a file")
    if not is_piped:
        remove_unfinished(path)
    reader, size = SnapshotReader("the backup"), 0
    try:
        with _standard_output() if is_piped else private_file(path) as file, Progress() as progress:

            def take(data: bytes) -> None:
                nonlocal size
                reader.feed(data)
                size += file.write(data)
                progress.show(f"received {size / 1e6:.1f} MB")

            _download(connection.client(), take)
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
    document = {"index": header.index, "records": header.records, "cluster": header.cluster_id, "bytes": size}
    with contextlib.redirect_stdout(sys.stderr if is_piped else sys.stdout):
        show(
            report,
            document,
            f"backup at index {header.index}: {describe_content(header)}, {size} bytes, {where}",
        )


@contextlib.contextmanager
def _standard_output() -> Iterator[BinaryIO]:
    yield sys.stdout.buffer
    sys.stdout.buffer.flush()


def describe_content(header: Header) -> str:
    """Return the size and the origin of a backup, for messages."""
    return f"{header.records} records of cluster {header.cluster_id}"


def _download(client: Client, take: Callable[[bytes], None]) -> None:
    """Stream the backup from the first replica that responds to a callback. The timeout applies to each read."""
    has_begun = False
    try:
        with client.stream("/cluster/backup") as chunks:
            has_begun = True
            for chunk in chunks:
                take(chunk)
    except Unreachable as error:
        raise Corrupt(str(error)) if has_begun else error from None
