"""Runs a store process without a control plane, for the tests and benchmarks of raftstore.

    python -m chaos.standalone_store --config-json '{"node_id": "n1", ...}'

The argument has the fields of `StoreConfig`. A fatal error is reported in one line on standard error.
"""

import asyncio
import json
import logging
import sys
import traceback
from enum import IntEnum

import uvloop

from raftstore.errors import Corrupt, DataDirInUse, DiskFailed, DiskFull, StoreError, WrongDataDir
from raftstore.net.certificates import BadCertificate
from raftstore.net.sockets import AddressInUse
from raftstore.replica.asyncio_replica import Replica
from raftstore.service.server import Service
from raftstore.service.store_process import MakeService, run_store
from raftstore.settings import BadConfig, StoreConfig


class Exit(IntEnum):
    """The exit statuses of a store process. BAD_CONFIG is EX_CONFIG of sysexits.h: a restart would fail again."""

    STOPPED = 0
    BUG = 70  # EX_SOFTWARE
    DISK = 74  # EX_IOERR
    BAD_CONFIG = 78
    ADDRESS_IN_USE = 80
    DATA_DIR_IN_USE = 81
    CORRUPT = 82
    BAD_CERTIFICATE = 83
    WRONG_DATA_DIR = 84


_EXITS: tuple[tuple[type[StoreError], Exit], ...] = (
    (BadConfig, Exit.BAD_CONFIG),
    (AddressInUse, Exit.ADDRESS_IN_USE),
    (DataDirInUse, Exit.DATA_DIR_IN_USE),
    (Corrupt, Exit.CORRUPT),
    (BadCertificate, Exit.BAD_CERTIFICATE),
    (WrongDataDir, Exit.WRONG_DATA_DIR),
    (DiskFailed, Exit.DISK),
    (DiskFull, Exit.DISK),
)


def exit_of(error: BaseException) -> Exit:
    """Return the exit status for a fatal error. An unexpected error yields BUG."""
    return next((code for kind, code in _EXITS if isinstance(error, kind)), Exit.BUG)


def report(node_id: str, error: BaseException) -> None:
    """Write the error to standard error, in one line."""
    text = " ".join(str(error).split()) or type(error).__name__
    sys.stderr.write(f"raftstore: {node_id or 'replica'} cannot run: {text}\n")


def main(replica_type: type[Replica] = Replica, make_service: MakeService = Service) -> Exit:
    """Run the store that the command line describes until it stops, and return its exit status."""
    _, settings_json = sys.argv[1:]
    settings = json.loads(settings_json)
    logging.basicConfig(
        level="INFO", format="%(asctime)s.%(msecs)03d %(levelname)s %(message)s", datefmt="%H:%M:%S"
    )
    try:
        uvloop.run(run_store(StoreConfig(**settings), asyncio.Event(), replica_type, make_service))
    except Exception as error:  # noqa: BLE001 - reported, and mapped to an exit status
        if not isinstance(error, StoreError):
            traceback.print_exc()
        report(settings["node_id"], error)
        return exit_of(error)
    return Exit.STOPPED


if __name__ == "__main__":
    sys.exit(main())
