"""The incremental engine: only what depends on a change runs again.

The graph. A node is one derivation with its arguments. Running it records what it reads: keys and
index keys of the view, and other nodes. The engine keeps the reverse of these edges.

Updates. `begin(view, changes)` invalidates the nodes that read a changed key. `step` runs invalid nodes
in order of height (a node is higher than everything it reads), so each runs at most once. If the new
output of a node equals the old one, the change does not propagate further; otherwise the nodes that read it
become invalid. The cost of a change is therefore the number of results that change, plus one, not the size of
the mesh.

Slices. `step(budget)` may stop between any two nodes, so that a long update does not block the event loop. If a
newer view arrives meanwhile, its changes join the update, and a queued node runs once, on the newest view
(latest wins). A reader that cannot wait uses `get`: only what that result needs runs, ahead of the queue.

Budgets. Each run has a budget of work (mesh/work), and a costly one counts as several in a slice. An engine with
`breakers` shares the event loop with others. There, `step` and `prepare` also stop inside a derivation whose reads make
many others run: it is unwound and queued again, and finds their results when it starts anew. A derivation that exceeds
its budget is unwound, too, and halts the engine's mesh.

Errors are values: a derivation that raises is memoised as failed, its readers get DerivationFailed,
and it runs again when something it read changes. So an invalid resource affects one result, not the whole update.

Memory. A node that is neither watched nor read is dropped when the update ends, with everything that only it used.

The engine uses no time, threads or I/O: the same views and changes give the same results in the same order on
every replica, and these equal the results of an engine that starts empty on the last view.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from typing import Any

from mesh.reader import Reader
from mesh.resource import Resource, ResourceKey
from mesh.work import Meter, Overrun, run_metered
from xds.engine import limits
from xds.engine.derivation import Derivation, IndexKey, Key, Query
from xds.engine.edges import Edges, with_edge, without_edge
from xds.engine.errors import Cycle, DerivationFailed, EngineBusy
from xds.engine.node import CLEAN, DIRTY, NEW, RUNNING, Node, Reads
from xds.engine.pending_views import Changes
from xds.engine.run_queue import RunQueue
from xds.engine.turns import SHARED, Breakers


class _Unwind(BaseException):
    """Ends all running derivations without a result."""


class Engine:
    """Memoises derivations over a changing view.

    Args:
        breakers: The worker's record of halted meshes, if this engine shares the event loop with others.
        mesh: The mesh that the engine serves in that case.
    """

    def __init__(self, view: Reader, breakers: Breakers | None = None, mesh: str = SHARED) -> None:
        self._breakers = breakers
        self._mesh = mesh
        # The value of `ran` at which running derivations are unwound to yield; None if they must finish.
        self._yield_at: int | None = None
        self._meters: list[Meter] = []  # of the running derivations, outermost first
        self._view = view
        self._nodes: dict[Query, Node] = {}
        self._by_key: dict[Key, Edges[Node]] = {}
        self._by_index: dict[IndexKey, Edges[Node]] = {}
        self._queue = RunQueue()
        self._orphans: dict[Node, None] = {}
        self._changed_watched: dict[Query, None] = {}
        # Nodes found to be up to date by `get` during an update.
        self._settled: set[Node] = set()
        self._created = 0
        # The number of derivations that ran so far, costly ones counted as several: the unit of slices.
        self.ran = 0
        # How often each derivation ran, by name: the tests check with it that only what changed runs.
        self.runs: Counter[str] = Counter()

    @property
    def view(self) -> Reader:
        """The newest view; results of queued nodes may still be of an older one."""
        return self._view

    @property
    def pending(self) -> bool:
        """Whether an update is unfinished, or changed results have not been reported."""
        return bool(self._changed_watched) or bool(self._queue)

    @property
    def halted(self) -> bool:
        """Whether `step` and `prepare` run nothing, because the mesh is halted."""
        return self._breakers is not None and self._mesh in self._breakers.halted

    def halt(self, reason: str) -> bool:
        """Halt the mesh because it exceeds a budget. Returns False if overruns of this engine halt nothing."""
        if self._breakers is None or self._mesh in self._breakers.tolerant:
            return False
        self._breakers.halt(self._mesh, reason)
        return True

    def __len__(self) -> int:
        return len(self._nodes)

    def reads_any(self, changes: Changes) -> bool:
        """Return whether a change invalidates a result."""
        by_key, by_index = self._by_key.keys(), self._by_index.keys()
        return not (by_key.isdisjoint(changes.keys) and by_index.isdisjoint(changes.index_keys))

    # -- reading ---------------------------------------------------------------------------

    def get[**P, R](self, derivation: Derivation[P, R], *args: P.args, **kwargs: P.kwargs) -> R:
        """Return the result on the newest view, computed ahead of the queue. Raises DerivationFailed."""
        result: R = self.result(derivation.query(*args, **kwargs))
        return result

    def result(self, query: Query) -> Any:
        """Return a query's result on the newest view, computed ahead of the queue. Raises DerivationFailed."""
        node = self._node(query)
        if not node.needed:
            self._orphans[node] = None
        self._settle(node)
        return _outcome(node)

    def prepare(self, query: Query) -> bool:
        """Advance a watched query ahead of the queue. Returns whether its result is now up to date."""
        return self._try(self._settle, self._nodes[query])

    def watch(self, query: Query) -> None:
        """Keep a result up to date, and name it in `advance` and `step` when it changes.

        Watches are counted. The result is computed by the next `step` or `get`, and its first value
        counts as a change.
        """
        node = self._node(query)
        node.watchers += 1
        if node.state is NEW:
            self._queue.push(node)

    def unwatch(self, query: Query) -> None:
        """Undo one `watch`. Raises KeyError for a query that is not watched."""
        node = self._nodes[query]
        node.watchers -= 1
        if node.watchers < 0:
            raise KeyError(f"{query} is not watched")
        if not node.watchers:
            self._changed_watched.pop(query, None)
        if not node.needed:
            self._orphans[node] = None

    def mark_seen(self, query: Query) -> None:
        """Do not report the changes that a watched result has had so far, because its watchers have read it."""
        self._changed_watched.pop(query, None)

    def reads_of(self, query: Query) -> Reads:
        """Return what the last run of a derivation read. Raises KeyError if there is no such result."""
        return self._nodes[query].reads()

    # -- updating --------------------------------------------------------------------------

    def begin(self, view: Reader, changes: Changes) -> None:
        """Move to a newer view. Nodes that read a changed key are queued for `step`."""
        if self._meters:
            raise EngineBusy("the engine cannot move to another view while a derivation runs")
        self._view = view
        self._settled.clear()
        for key in changes.keys:
            self._invalidate(self._by_key.get(key))
        for index_key in changes.index_keys:
            self._invalidate(self._by_index.get(index_key))

    def step(self, budget: int) -> tuple[Query, ...]:
        """Run queued derivations, including those that they need first, until `budget` have run. Returns the
        watched results that changed, in the order in which they did.

        Each change of a watched result is reported once. `pending` tells whether work is left.
        """
        end = self.ran + budget
        while self.ran < end and not self.halted:
            node = self._queue.pop()
            if node is None or not self._try(self._run, node):
                break
        if self.halted:
            return ()
        if not self._queue or len(self._orphans) > limits.ORPHANS_MAX:
            self._collect()
        if not self._queue:
            self._settled.clear()
        changed = tuple(self._changed_watched)
        self._changed_watched.clear()
        return changed

    def advance(self, view: Reader, changes: Changes) -> set[Query]:
        """Move to a newer view and finish the update. Returns the watched results that changed."""
        self.begin(view, changes)
        changed = set(self.step(limits.ADVANCE_SLICE))
        while self.pending and not self.halted:
            changed.update(self.step(limits.ADVANCE_SLICE))
        return changed

    # -- the graph -------------------------------------------------------------------------

    def _node(self, query: Query) -> Node:
        node = self._nodes.get(query)
        if node is None:
            self._created += 1
            node = self._nodes[query] = Node(query, self._created)
        return node

    def _invalidate(self, nodes: Iterable[Node] | None) -> None:
        for node in nodes or ():
            if node.state is CLEAN:
                node.state = DIRTY
                self._queue.push(node)

    def _try(self, work: Callable[[Node], None], node: Node) -> bool:
        """Settle or run a node. Returns False if it was unwound."""
        if self.halted:
            return False
        self._yield_at = None if self._breakers is None else self.ran + limits.YIELD_AFTER
        try:
            work(node)
        except _Unwind:
            return False
        finally:
            self._yield_at = None
        return True

    def _settle(self, node: Node) -> None:
        """Bring a node up to date with the newest view, ahead of the queue."""
        if node.state is RUNNING:
            raise Cycle(f"{node.query} reads itself")
        if node.state is CLEAN:
            floor = self._queue.floor()
            if floor is None or node.height <= floor or node in self._settled:
                return
            for used in node.uses:
                self._settle(used)
        if node.state is not CLEAN:
            self._run(node)
        self._settled.add(node)

    def _run(self, node: Node) -> None:
        first = node.state is NEW
        meter = Meter(node.query.derivation.name)
        recorder = _Recorder(self, node, meter)
        node.state = RUNNING
        self._meters.append(meter)
        try:
            value, failure = self._attempt(node, recorder, meter)
        except _Unwind:
            node.state = NEW if first else DIRTY
            recorder.uses.update(dict.fromkeys(node.uses))  # all of them may be needed again
            self._rewire(node, recorder)
            self._queue.push(node)
            raise
        finally:
            self._meters.pop()
            self.ran += 1 + meter.spent // limits.WORK_PER_RUN
        node.state = CLEAN
        self._rewire(node, recorder)
        if not first and node.outcome_equals(value, failure):
            return
        node.value, node.failure = value, failure
        if node.watchers:
            self._changed_watched[node.query] = None
        self._invalidate(node.dependents)

    def _attempt(self, node: Node, recorder: _Recorder, meter: Meter) -> tuple[Any, Exception | None]:
        overtime = -1 if self._yield_at is None else self.ran - self._yield_at
        if overtime >= 0 and overtime >= self._work_to_repeat():
            raise _Unwind
        self.runs[meter.name] += 1
        try:
            return run_metered(meter, node.query.derivation.fn, recorder, *node.query.args), None
        except Overrun as overrun:
            failure = DerivationFailed(node.query, overrun.with_traceback(None))
            if self._yield_at is None or not self.halt(failure.summary):
                return None, failure
            raise _Unwind from None
        except DerivationFailed as failed:
            return None, failed
        except Exception as error:  # noqa: BLE001 - any exception is the value of this node
            return None, DerivationFailed(node.query, error)

    def _work_to_repeat(self) -> int:
        """Return the work that unwinding would discard, in derivation runs.

        The engine does at least as much new work before it unwinds, which keeps the total linear.
        """
        return sum([meter.spent for meter in self._meters]) // limits.WORK_PER_RUN

    def _rewire(self, node: Node, read: _Recorder) -> None:
        """Replace the edges of the previous run with those of this one."""
        if node.keys or read.keys:
            node.keys = _relink(self._by_key, node, node.keys, read.keys)
        if node.index_keys or read.index_keys:
            node.index_keys = _relink(self._by_index, node, node.index_keys, read.index_keys)
        for used in node.uses:
            if used not in read.uses:
                self._release(used, node)
        node.uses = tuple(read.uses)
        height = 1 + max([used.height for used in node.uses], default=-1)
        if height != node.height:
            self._lift(node, height)

    def _lift(self, node: Node, height: int) -> None:
        """Set a node's height, and raise the nodes that read it above it."""
        node.height = height
        stack = [node]
        while stack:
            low = stack.pop()
            for dependent in low.dependents:
                if dependent.height <= low.height:
                    dependent.height = low.height + 1
                    stack.append(dependent)

    def _release(self, used: Node, by: Node) -> None:
        used.dependents = without_edge(used.dependents, by)
        if not used.needed:
            self._orphans[used] = None

    def _collect(self) -> None:
        """Drop the nodes that are no longer needed, and those that only they used."""
        while self._orphans:
            node, _ = self._orphans.popitem()
            if node.needed:
                continue
            del self._nodes[node.query]
            for key in node.keys:
                _drop(self._by_key, key, node)
            for index_key in node.index_keys:
                _drop(self._by_index, index_key, node)
            for used in node.uses:
                self._release(used, node)

    # -- called by the recorder ---------------------------------------------------------------

    def read(self, node: Node, query: Query, uses: dict[Node, None]) -> Node:
        """Return the up-to-date node of `query`, which `node` reads; it is added to `uses`."""
        used = self._node(query)
        try:
            self._settle(used)
        except _Unwind:
            _link(node, used, uses)  # keeps what has been derived below it
            raise
        _link(node, used, uses)
        return used


def _link(node: Node, used: Node, uses: dict[Node, None]) -> None:
    if node not in used.dependents:
        used.dependents = with_edge(used.dependents, node)
    uses[used] = None


class _Recorder:
    """The context of one run: reads from the view, and records each read."""

    __slots__ = ("_engine", "_meter", "_node", "_view", "index_keys", "keys", "uses")

    def __init__(self, engine: Engine, node: Node, meter: Meter) -> None:
        self._meter = meter
        self._engine = engine
        self._node = node
        self._view = engine.view
        self.keys: dict[Key, None] = {}
        self.index_keys: dict[IndexKey, None] = {}
        self.uses: dict[Node, None] = {}

    def get(self, kind: str, mesh: str, name: str) -> Resource | None:
        self.keys[kind, mesh, name] = None
        self._meter.spend(limits.READ_WORK)
        return self._view.get(kind, mesh, name)

    def list(self, kind: str, mesh: str | None = None) -> Sequence[Resource]:
        self.index_keys["kind", kind, mesh] = None
        resources = self._view.list(kind, mesh)
        self._meter.spend(limits.READ_WORK + len(resources))
        return resources

    def lookup(self, index: str, *parts: str) -> tuple[ResourceKey, ...]:
        self.index_keys[index, *parts] = None
        keys = self._view.lookup(index, *parts)
        self._meter.spend(limits.READ_WORK + len(keys))
        return keys

    def derive(self, query: Query) -> Any:
        self._meter.spend(limits.READ_WORK)
        return _outcome(self._engine.read(self._node, query, self.uses))


def _outcome(node: Node) -> Any:
    if node.failure is not None:
        raise node.failure.with_traceback(None)
    return node.value


def _relink(
    table: dict[Any, Edges[Node]], node: Node, before: tuple[Any, ...], now: dict[Any, None]
) -> tuple[Any, ...]:
    """Move the reverse edges of a node from the keys that it read before to those that it reads now; returns these."""
    keys = tuple(now)
    if keys == before:
        return before
    for key in before:
        if key not in now:
            _drop(table, key, node)
    for key in keys:
        table[key] = with_edge(table.get(key, ()), node)
    return keys


def _drop(table: dict[Any, Edges[Node]], key: Any, node: Node) -> None:
    """Remove a reverse edge, and the entry with its last one."""
    if nodes := without_edge(table.get(key, ()), node):
        table[key] = nodes
    else:
        table.pop(key, None)
