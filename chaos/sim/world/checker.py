"""Checks the invariants (invariants.py) of a simulated cluster: after every step, and at the end."""

from chaos.consistency.linearizability import Linearizable, check
from chaos.sim.world.clients import History
from chaos.sim.world.context import World
from chaos.sim.world.driver import TIMER_DELAY_S, TimerOrder
from chaos.sim.world.host import Host, Hosts
from chaos.sim.world.invariants import (
    AcknowledgedWriteLost,
    CommittedEntryMissing,
    IndexDecreased,
    NotConverged,
    NotDurable,
    NotFenced,
    NotLinearizable,
    TrailBroken,
    TwoLeaders,
)
from raftstore.codec import decode_revision
from raftstore.consensus.engine import LEADER
from raftstore.state.trail import LISTED
from raftstore.types import Key

# The clock advances in steps of 0.01 s, so intervals can be measured slightly too long.
STEP_SLACK_S = 0.03


class Checker:
    """Call check_step() after each step, and final() at the end."""

    def __init__(self, world: World, hosts: Hosts, history: History) -> None:
        self._world = world
        self._observed = world.observed
        self._hosts = hosts
        self._history = history
        self._commit_seen: dict[str, int] = {}
        self._durable_seen: dict[str, int] = {}
        self._reached_at: dict[tuple[str, str], float] = {}  # (leader, voter)

    def restarted(self, host: Host) -> None:
        """The commit index and the applied index may be lower after a restart."""
        self._observed.restarted(host.id, host.node.applied_index)
        self._commit_seen[host.id] = 0
        self._durable_seen[host.id] = host.node.commit_index

    # --- after each step -----------------------------------------------------------------

    def check_step(self) -> None:
        for host in self._hosts.running():
            self._check_commits(host)
            self._check_leader(host)

    def _check_commits(self, host: Host) -> None:
        node = host.node
        start = max(self._commit_seen.get(host.id, 0) + 1, host.wal.first_index)
        for index in range(start, node.commit_index + 1):
            term = node.term_at(index)
            if term is not None:
                self._observed.committed(host.id, index, term, node.term)
        if node.commit_index < self._commit_seen.get(host.id, 0):
            before = self._commit_seen[host.id]
            raise IndexDecreased(
                f"the commit index of {host.id} decreased from {before} to {node.commit_index}"
            )
        self._commit_seen[host.id] = node.commit_index

    def _check_leader(self, host: Host) -> None:
        node = host.node
        if node.role != LEADER:
            self._durable_seen[host.id] = node.commit_index
            for pair in [pair for pair in self._reached_at if pair[0] == host.id]:
                del self._reached_at[pair]
            return
        first = node.term not in self._observed.leaders
        leader = self._observed.leaders.setdefault(node.term, host.id)
        if leader != host.id:
            raise TwoLeaders(f"{leader} and {host.id} both lead term {node.term}")
        if first:
            self._check_leader_completeness(host)
        self._check_quorum_contact(host)
        self._check_durability(host)

    def _check_leader_completeness(self, host: Host) -> None:
        """Of earlier terms only: a delayed vote can elect a leader of a term that is already over."""
        for index, term in self._observed.committed_terms.items():
            earlier = self._observed.committed_in_term[index] < host.node.term
            if earlier and index >= host.wal.first_index and host.node.term_at(index) != term:
                raise CommittedEntryMissing(
                    f"{host.id}, new leader of term {host.node.term}, lacks committed entry {index} of term {term}"
                )

    def _check_quorum_contact(self, host: Host) -> None:
        """Check that the leader could exchange messages with a quorum within the last election timeout.

        Delayed replies from other voters must not keep it leader. For a new leader and a new voter, the time
        starts now.
        """
        now, limit = self._world.now, self._world.config.election_timeout_max_s + STEP_SLACK_S
        if self._world.timer_order is not TimerOrder.NEVER:
            limit += TIMER_DELAY_S  # its timers fire late
        reached = {host.id}
        # A voter that was removed and added again is new, too.
        for pair in [p for p in self._reached_at if p[0] == host.id and p[1] not in host.node.voters]:
            del self._reached_at[pair]
        for voter in host.node.voters:
            at = self._reached_at.setdefault((host.id, voter), now)
            if self._hosts.reaches(host.id, voter):
                at = self._reached_at[host.id, voter] = now
            if now - at <= limit:
                reached.add(voter)
        if 2 * len(reached) <= len(host.node.voters):
            raise NotFenced(
                f"{host.id} leads term {host.node.term}, but only reached {sorted(reached)} "
                "within the last election timeout"
            )

    def _check_durability(self, host: Host) -> None:
        """Check that committed entries would survive a power cut of all replicas at this moment."""
        index = host.node.commit_index
        if index <= self._durable_seen.get(host.id, 0):
            return
        self._durable_seen[host.id] = index
        if any(each.has_forgotten for each in self._hosts.values()):
            return  # acknowledgements from before a disk was lost count until the replica is readmitted
        term = host.node.term_at(index)
        held = {each.id for each in self._hosts.values() if each.has_durable_entry(index, term)}
        # The membership may have changed right after the commit, in the same step.
        for voters in (host.node.voters, host.node.voters_at(index)):
            if 2 * len(held.intersection(voters)) > len(voters):
                return
        raise NotDurable(f"{host.id} committed {index}, which is only on the disks of {sorted(held)}")

    # --- at the end ----------------------------------------------------------------------

    def final(self) -> None:
        """After all faults: replicas are equal, no acknowledged write is lost, the history is linearizable."""
        leader = self._hosts[self._hosts.leaders()[0]]
        for write, index in self._history.acknowledged.items():
            found = leader.machine.version(write)
            if found != index:
                raise AcknowledgedWriteLost(
                    f"{write} was acknowledged at {index}, but its record has version {found}"
                )
        for each in leader.replicates_to():
            if self._hosts[each].machine.state.digest() != leader.machine.state.digest():
                raise NotConverged(f"{each} and {leader.id} differ at index {leader.node.applied_index}")
        self.check_trails()
        try:
            check(self._history.operations)
        except Linearizable as found:
            raise NotLinearizable(str(found)) from found

    def check_trails(self) -> None:
        """Compare each running replica's audit trail with the writes of registers in the committed log."""
        log, values = self._observed.log, dict[Key, bytes]()
        written = []
        for event in (event for index in log.indexes for event in log.commits[index].events):
            if event.key.kind == "Register":
                written.append((event.index, event.request_id, values.get(event.key, b""), event.value))
                values[event.key] = event.value or b""
        for host in self._hosts.running():
            state = host.machine.state
            revisions = (decode_revision(r.value) for r in sorted(state.scan(LISTED), key=lambda r: r.key))
            found = [(r.index, r.request_id, r.changes[-1].before, r.changes[-1].after) for r in revisions]
            expected = [write for write in written if write[0] <= state.index]
            if found != expected:
                wrong = sorted(set(found) ^ set(expected))[:3]
                raise TrailBroken(
                    f"{host.id} has {len(found)} of {len(expected)} revisions; these differ: {wrong}"
                )
