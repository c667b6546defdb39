"""Random schedules: a seed determines the size of the cluster, the faults and their times.

The generator inspects the cluster, chooses commands (commands.py), and records them. So a Recording
contains the whole schedule, and can be replayed without this module.
"""

import random
from dataclasses import dataclass, replace

from chaos.sim.schedules.commands import Commands
from chaos.sim.schedules.recording import Recording
from chaos.sim.world.cluster import STEP_S, Cluster
from chaos.sim.world.driver import TimerOrder
from chaos.sim.world.host import Host
from chaos.sim.world.invariants import Violation, crashes_are_violations
from chaos.sim.world.replica import REAL, Build

NAMES = "ABCDEFGHIJ"
WATCHERS = ("fast", "slow")
# How much more probable crashes are while there is no leader: elections are short, and the votes in them must be
# durable.
ELECTION_CRASHES = 8
# Kinds of disk operations that are seldom the n-th of all.
RARE = ("wipe", "directory", "snapshot")


@dataclass(frozen=True)
class Parameters:
    """The members of the cluster, and the probability of each fault and request per step of STEP_S."""

    voters: int
    observers: int = 0
    spares: int = 0
    registers: int = 5
    seconds: float = 6.0
    conditions: float = 0.01
    partition: float = 0.01
    one_way: float = 0.006
    heal: float = 0.012
    reset: float = 0.005
    stop: float = 0.004
    crash: float = 0.004
    overwrite_crash: float = 0.01
    corruption: float = 0.004
    slow_disk: float = 0.004
    full_disk: float = 0.002
    snapshot: float = 0.012
    supersede: float = 0.1
    transfer: float = 0.008
    membership: float = 0.0
    revert: float = 0.0
    move: float = 0.0
    write: float = 0.4
    read: float = 0.2
    watch: float = 0.004
    timers: TimerOrder = TimerOrder.NEVER


def parameters_of(seed: int) -> Parameters:
    """Two thirds of the clusters have 3 voters, half have observers, and a third change their members. A quarter
    have slow disks and frequent crashes, partly of several hosts at once. In three of ten, hosts are reverted
    and moved."""
    rng = random.Random(f"plan {seed}")  # the text is part of the seed: it must not change
    parameters = Parameters(
        voters=rng.choice([3, 3, 5]),
        observers=rng.choice([0, 0, 1, 2]),
        spares=rng.choice([0, 0, 1]),
        registers=rng.choice([3, 5, 9]),
        seconds=rng.uniform(4, 8),
        timers=rng.choice([TimerOrder.NEVER, TimerOrder.NEVER, TimerOrder.BEFORE, TimerOrder.AFTER]),
    )
    if rng.random() < 0.35:
        parameters = replace(
            parameters, membership=0.02, spares=max(parameters.spares, 1 - parameters.observers)
        )
    # Chosen by the last digit, and not by a random value, so that the seeds of regression tests keep their schedules.
    if seed % 10 in (5, 8, 9):
        return replace(parameters, revert=0.1, move=0.002, stop=0.001, crash=0.001, corruption=0.0)
    if rng.random() < 0.25:
        return replace(
            parameters, stop=0.02, crash=0.01, slow_disk=0.03, partition=0.02, heal=0.03, snapshot=0.004
        )
    return parameters


class Schedule:
    """One run of one seed. recording: the commands that were executed so far."""

    def __init__(self, seed: int, build: Build = REAL, trace: bool = False) -> None:
        self.parameters = parameters = parameters_of(seed)
        members = parameters.voters + parameters.observers
        ends = (parameters.voters, members, members + parameters.spares)
        header = ["cluster", *NAMES[: ends[0]]]
        header += ["observers", *NAMES[ends[0] : ends[1]]] if parameters.observers else []
        header += ["spare", *NAMES[ends[1] : ends[2]]] if parameters.spares else []
        self._commands = Commands(build)
        self._lines: list[tuple[int, str]] = []
        self._header = " ".join([*header, "seed", str(seed)])
        self._commands.do(self._header)
        if trace:
            self.cluster.lines = []
        self._rng = random.Random(f"faults {seed}")
        self._restart_at: dict[str, float] = {}
        self._free_at: dict[str, float] = {}
        self._count = 0

    @property
    def cluster(self) -> Cluster:
        return self._commands.cluster

    @property
    def recording(self) -> Recording:
        return Recording(self._header, tuple(self._lines), self.cluster.steps)

    def run(self) -> Cluster:
        """Raises a Violation."""
        with crashes_are_violations():
            if self.parameters.timers is not TimerOrder.NEVER:
                self._do(f"timers {self.parameters.timers}")
            for _ in range(round(self.parameters.seconds / STEP_S)):
                self._faults()
                self._requests()
                self.cluster.step()
            self._do("settle")
        return self.cluster

    def violation(self) -> Violation | None:
        """Like run(), but return the violation."""
        try:
            self.run()
        except Violation as violation:
            return violation
        return None

    # --- inside --------------------------------------------------------------------------

    def _do(self, line: str) -> None:
        self._lines.append((self.cluster.steps, line))
        self._commands.do(line)

    def _chance(self, probability: float) -> bool:
        return self._rng.random() < probability

    def _random_host(self) -> Host:
        """Any host, but often a leader, because its faults have the greatest effect."""
        leaders = self.cluster.leaders()
        if leaders and self._rng.random() < 0.4:
            return self.cluster.hosts[self._rng.choice(leaders)]
        return self.cluster.hosts[self._rng.choice(self.cluster.ids)]

    def _faults(self) -> None:
        parameters = self.parameters
        if self._chance(parameters.conditions):
            self._change_conditions()
        if self._chance(parameters.partition):
            self._partition()
        if self._chance(parameters.one_way):
            self._do("cut {} > {}".format(*self._rng.sample(self.cluster.ids, 2)))
        if self._chance(parameters.heal):
            self._do("heal")
        if self._chance(parameters.reset):
            self._do("reset {} {}".format(*self._rng.sample(self.cluster.ids, 2)))
        self._disks()
        if parameters.revert:
            self._hosts()
        self._processes()
        self._operators()

    def _partition(self) -> None:
        rng, ids = self._rng, self.cluster.ids
        self._do("heal")
        if len(ids) > 3 and rng.random() < 0.3:
            self._do("ring")
        elif rng.random() < 0.3:
            self._do(f"isolate {self._random_host().id}")
        else:
            self._do(f"split {' '.join(rng.sample(ids, rng.choice([1, 1, 2])))}")

    def _change_conditions(self) -> None:
        rng = self._rng
        loss, duplicate = rng.choice(["0", "0", "0.02", "0.2"]), rng.choice(["0", "0", "0.1"])
        reorder, delay = rng.choice(["0", "0", "0.3", "1"]), rng.choice(["0.004", "0.02", "0.08"])
        self._do(f"conditions {loss} {duplicate} {reorder} {delay}")
        for _ in range(rng.choice([0, 0, 1, 3])):
            self._do("delay {} {}".format(*rng.sample(self.cluster.ids, 2)))

    def _disks(self) -> None:
        rng, parameters, now = self._rng, self.parameters, self.cluster.now
        if self._chance(parameters.slow_disk):
            # The last value stands for a stall, longer than a leader waits for its disk.
            host = self._random_host()
            self._do(f"slow {host.id} {rng.choice(['0.02', '0.1', '0.5', '0.5', ''])}".rstrip())
        if self._chance(parameters.full_disk):
            host = self._random_host()
            self._do(f"fill {host.id} {rng.randint(0, 2000)}")
            self._free_at[host.id] = now + rng.uniform(0.1, 2)
        for host_id, at in list(self._free_at.items()):
            if at <= now:
                del self._free_at[host_id]
                self._do(f"free {host_id}")

    def _hosts(self) -> None:
        host = self._random_host()
        if self._chance(self.parameters.revert):
            if self.cluster.can_detect_revert(host):
                self._do(f"revert {host.id}")
            elif host.copy is None or self._chance(0.05):
                self._do(f"copy {host.id}")
        if self._chance(self.parameters.move):
            self._do(f"move {self._rng.choice([host.id, host.id, ' '.join(self.cluster.ids)])}")

    def _processes(self) -> None:
        rng, cluster = self._rng, self.cluster
        for host in cluster.hosts.values():
            if not host.up and host.id not in self._restart_at:
                self._restart_at[host.id] = cluster.now + rng.uniform(0.05, 1.5)
        for host_id, at in list(self._restart_at.items()):
            if at <= cluster.now:
                del self._restart_at[host_id]
                self._do(f"start {host_id}")
        if self._chance(self.parameters.stop):
            count = rng.choice([1, 1, 1, 2, len(cluster.ids)])
            how, back = rng.choice(["torn", "torn", "torn", "kill"]), cluster.now + rng.uniform(0.05, 1.5)
            for host in rng.sample(cluster.running(), min(count, len(cluster.running()))):
                self._do(f"stop {host.id} {how}")
                self._restart_at[host.id] = back if rng.random() < 0.5 else back + rng.uniform(0, 1)
        if self._chance(self.parameters.crash * (1 if cluster.leaders() else ELECTION_CRASHES)):
            host = self._random_host()
            rare = f" {rng.choice(RARE)}" if rng.random() < 0.3 else ""
            self._do(f"crash {host.id} {rng.randint(1, 3 if rare else 8)}{rare}")
            self._restart_at[host.id] = cluster.now + rng.uniform(0.02, 0.3)
        for host in cluster.running():
            if host.disk.overwrites and self._chance(self.parameters.overwrite_crash):
                self._do(f"crash {host.id} {rng.randint(1, 3)} overwrite")
        if self._chance(self.parameters.corruption):
            candidates = [host.id for host in cluster.running() if cluster.can_lose_disk(host)]
            if candidates:
                host_id = rng.choice(candidates)
                self._do(f"stop {host_id} torn")
                self._do(f"corrupt {host_id} {rng.getrandbits(24)}")

    def _operators(self) -> None:
        rng, cluster = self._rng, self.cluster
        running = cluster.running()
        if running and self._chance(self.parameters.snapshot):
            self._do(f"snapshot {rng.choice(running).id} {rng.choice([0, 5, 50])}")
        for target in cluster.receiving():
            if self._chance(self.parameters.supersede):
                self._do(f"snapshot {target} {rng.choice([0, 5, 50])}")
        leaders = [host for host in running if host.node.is_leader]
        if not leaders:
            return
        leader = rng.choice(leaders)
        if self._chance(self.parameters.transfer):
            self._do(f"transfer {leader.id} {rng.choice(cluster.ids)}")
        if self._chance(self.parameters.transfer):
            self._do(f"admin-transfer {rng.choice(running).id} {rng.choice(cluster.ids)}")
        if self._chance(self.parameters.membership):
            # Often two changes at once, of which one must be refused.
            for _ in range(rng.choice([1, 2])):
                self._change_members(leader, rng.choice(running))

    def _change_members(self, leader: Host, asked: Host) -> None:
        """Change the membership by an operator's command through `asked`, or by an entry that the leader appends."""
        rng, ids, voters = self._rng, self.cluster.ids, leader.node.voters
        changed = rng.choice(ids)
        if changed in voters and len(voters) > 2:
            others = [each for each in ids if each not in voters]
            if others and rng.random() < 0.3:
                self._do(f"admin-replace {asked.id} {changed} {rng.choice(others)}")
            else:
                self._do(rng.choice([f"remove {leader.id} {changed}", f"admin-remove {asked.id} {changed}"]))
            return
        if changed not in asked.core.addresses.known and rng.random() < 0.5:
            self._do(f"admin-join {asked.id} {changed}")  # only possible for an unknown replica
            return
        ways = [f"add {leader.id} {changed}"]
        ways += [f"{how} {asked.id} {changed}" for how in ("admin-add", "admin-promote", "admin-join")]
        self._do(rng.choice([*ways, f"admin-add {asked.id} {changed} observer"]))

    def _requests(self) -> None:
        """New writes, retries through any replica, reads, and watches that move to another replica."""
        rng, cluster = self._rng, self.cluster
        running = cluster.running()
        if not running:
            return
        if self._chance(self.parameters.write):
            self._count += 1
            register, host = f"r{rng.randrange(self.parameters.registers)}", rng.choice(running)
            precondition = f" if {host.machine.register(register)[1]}" if rng.random() < 0.15 else ""
            self._do(f"submit w{self._count} {register} {host.id}{precondition}{self._lost()}")
        for request_id in cluster.clients.due():
            register = cluster.clients.register_of(request_id)
            self._do(f"submit {request_id} {register} {rng.choice(running).id}{self._lost()}")
        if self._chance(self.parameters.read):
            self._do(f"query r{rng.randrange(self.parameters.registers)} {rng.choice(running).id}")
        for name in WATCHERS:
            watcher = cluster.watchers.get(name)
            disconnected = watcher is None or not watcher.connected
            if self._chance(0.1 if disconnected else self.parameters.watch):
                self._do(f"watch {name} {rng.choice(running).id}")

    def _lost(self) -> str:
        return " lost" if self._rng.random() < 0.1 else ""
