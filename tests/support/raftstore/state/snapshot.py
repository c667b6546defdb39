"""A populated state machine to take snapshots of."""

from pathlib import Path

from raftstore.codec import encode_batch
from raftstore.state.machine import StateMachine
from raftstore.state.records import State
from raftstore.state.snapshot import Header, encode
from raftstore.types import Key, Put, Txn


def a_state(records: int = 1200, requests: int = 700) -> State:
    machine = StateMachine()
    for number in range(max(records, requests)):
        writes = (Put(Key("Mesh", "", f"m{number}"), b"x" * 20),) if number < records else ()
        txn = Txn(writes, request_id=f"r{number}" if number < requests else "")
        machine.apply(number + 1, 3, encode_batch(1000 + number, [txn]))
    return machine.state


def write_backup(path: Path, header: Header, state: State) -> None:
    """Write a state to a backup file."""
    path.write_bytes(b"".join(encode(header, state)))
