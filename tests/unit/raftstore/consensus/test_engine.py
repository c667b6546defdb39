"""pysyncobj's private names are where we think they are."""

import inspect
import socket
from collections import Counter
from dataclasses import dataclass

import pysyncobj.syncobj as syncobj
import pytest
from pysyncobj.transport import Transport
from pysyncobj.version import VERSION

from chaos.memory.disk import MemoryDisk
from chaos.sim.world.cluster import Cluster
from chaos.sim.world.network import LinkConditions, Message
from raftstore.consensus.core_clock import Running
from raftstore.consensus.engine import BATCHES_PER_CHUNK, SUPPORTED_VERSION
from raftstore.consensus.raft_config import RaftConfig
from raftstore.limits import KIB
from raftstore.log.wal import Wal

SOURCE = inspect.getsource(syncobj).splitlines()


@dataclass(frozen=True, slots=True)
class PrivateName:
    """A name of pysyncobj that we use although it is not public."""

    name: str  # as written in pysyncobj/syncobj.py
    line: int  # the line of 0.3.17 that makes it necessary
    why: str


# Names of the module.
MODULE_NAMES = (
    PrivateName("pickle", 27, "commands are unpickled, which can execute code: replaced by a msgpack codec"),
    PrivateName("createJournal", 41, "the only way to pass our own journal"),
    PrivateName("monotonicTime", 46, "the clock: replaced by that of the running core"),
)
# Methods that we override.
OVERRIDDEN = (
    PrivateName("__connectedToAnyone", 635, "called just before an election: the place for pre-vote"),
    PrivateName("__generateRaftTimeout", 636, "uses the global random generator: must be seeded per node"),
    PrivateName("__setCurrentTerm", 921, "a new term ends the flow control of the former one"),
    PrivateName(
        "__applyLogEntries",
        688,
        "applies twice when a callback raises (714-729); a commit must obey durability",
    ),
    PrivateName("_checkCommandsToApply", 699, "last step of a tick: send new entries at once, as one batch"),
    PrivateName("__doChangeCluster", 1013, "a change must name the whole membership, not a difference"),
    PrivateName("__getCurrentLogIndex", 1132, "reads the last entry to get its index"),
    PrivateName("__getPrevLogIndexTerm", 1138, "reads an entry to get its term"),
    PrivateName("__getEntries", 1272, "copies the whole tail for each batch"),
    PrivateName(
        "__sendAppendEntries", 1251, "to know what was sent; busy-loops for peers that need a snapshot"
    ),
    PrivateName("__tryLogCompaction", 1421, "replaced by our own compaction"),
)
# Attributes of an instance that we read or write.
ATTRIBUTES = (
    PrivateName("_poller", 205, "opens sockets of its own: not wanted"),
    PrivateName("__serializer", 198, "snapshots are transferred separately, never as pickles in messages"),
    PrivateName("__connectedNodes", 154, "to skip, for one send, peers that need a snapshot or are busy"),
    PrivateName("__raftState", 157, "the role; the public API only tells whether it leads"),
    PrivateName("__raftElectionDeadline", 162, "to set one timer, and to start an election in tests"),
    PrivateName("__raftCommitIndex", 176, "a leader's commit waits for its own disk"),
    PrivateName("__raftLastApplied", 177, "a snapshot starts above 1; each entry is applied once"),
    PrivateName("__raftNextIndex", 178, "an acknowledgement of old entries must not rewind the pipeline"),
    PrivateName(
        "__raftMatchIndex", 180, "transfer and status; a follower that lost its disk matches nothing"
    ),
    PrivateName(
        "__lastResponseTime", 179, "the quorum check counts arrivals, including those of old replies"
    ),
)


def moved(private: PrivateName) -> str:
    return (
        f"pysyncobj {VERSION} has moved {private.name} away from line {private.line} "
        f"(needed because: {private.why}). Read its new code, then adapt raftstore/consensus/engine.py."
    )


def id_of(private: PrivateName) -> str:
    return private.name


def test_the_installed_pysyncobj_is_the_audited_version() -> None:
    assert VERSION == SUPPORTED_VERSION == "0.3.17"


@pytest.mark.parametrize("private", MODULE_NAMES + OVERRIDDEN + ATTRIBUTES, ids=id_of)
def test_each_private_pysyncobj_name_is_at_its_audited_line(private: PrivateName) -> None:
    assert private.name in SOURCE[private.line - 1], moved(private)


@pytest.mark.parametrize("private", OVERRIDDEN, ids=id_of)
def test_each_overridden_method_exists_in_pysyncobj(private: PrivateName) -> None:
    name = private.name if not private.name.startswith("__") else f"_SyncObj{private.name}"
    assert callable(getattr(syncobj.SyncObj, name, None)), moved(private)


@pytest.mark.parametrize("private", ATTRIBUTES, ids=id_of)
def test_each_private_attribute_in_use_is_set_by_pysyncobj(private: PrivateName) -> None:
    wal = Wal.open(MemoryDisk(), cluster_id="test", node_id="A")
    with Running(lambda: 1.0):
        plain = syncobj.SyncObj(
            "a:1",
            [],
            syncobj.SyncObjConf(autoTick=False, journalFile=wal),
            transport=Quiet(None, None, []),
        )
    name = private.name if not private.name.startswith("__") else f"_SyncObj{private.name}"
    assert name in vars(plain), moved(private)


class Quiet(Transport):  # type: ignore[misc]
    """A transport that does nothing."""


@pytest.mark.slow
def test_a_lagging_follower_catches_up_in_chunks_over_a_faulty_network() -> None:
    cluster = Cluster("ABC", 1, config=RaftConfig(append_batch_bytes=4 * KIB))
    cluster.make_leader("A")
    cluster.network.isolate("C", cluster.ids)
    for number in range(1000):
        cluster.clients.write(f"x{number}", "A")
        cluster.step()
    assert cluster.run(10.0, lambda: cluster.hosts["B"].node.applied_index > 1000)
    cluster.network.heal()
    cluster.network.conditions = LinkConditions(loss=0.05, duplicate=0.05, reorder=0.05)
    sent: Counter[float] = Counter()

    def watch(source: str, target: str, message: Message, lost: bool) -> None:
        if target == "C":
            sent[cluster.now] += sum(len(entry[0]) for entry in message.get("entries", ()))

    cluster.network.watch = watch
    assert cluster.run(60.0, lambda: cluster.hosts["C"].node.applied_index > 1000)
    chunk = (BATCHES_PER_CHUNK + 1) * 4 * KIB
    assert max(sent.values()) <= chunk
    assert sum(sent.values()) > chunk
    cluster.settle()


def test_importing_pysyncobj_does_not_break_socket_inet_ntop() -> None:
    """pysyncobj breaks this function for the whole process."""
    assert socket.inet_ntop(socket.AF_INET, b"\xc0\0\2\1") == "192.0.2.1"
