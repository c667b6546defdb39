"""The kinds of findings, the gravest first, each with its impact and its usual remedy."""

from __future__ import annotations

from typing import NamedTuple


class Weakness(NamedTuple):
    """The texts for one kind of finding. They can name the `{service}` to change, and its `{callee}`."""

    title: str
    impact: str
    remedy: str


WEAKNESSES = {
    "lost-data": Weakness(
        "{service} loses data when it ends abruptly",
        "Writes that were acknowledged, or messages that were queued, are gone after a restart.",
        "Make {service} write to a volume before it acknowledges, as with an append-only file or a durable queue.",
    ),
    "interrupted-write": Weakness(
        "The data is wrong after {service} is interrupted in the middle of its work",
        "A request or a job is left half done, is lost, or is done twice.",
        "Put related writes into one transaction, and acknowledge a request or a message only after its work is "
        "stored. Make work that can be repeated idempotent.",
    ),
    "unhandled-failure": Weakness(
        "The data is wrong after a call from {service} to {callee} fails",
        "Work is reported as done, or is taken from its queue, although a part of it has failed.",
        "Check the result of the call, including its HTTP status. If it fails, then retry it, or fail the whole "
        "request and roll back its other writes, as with a transaction.",
    ),
    "unsafe-retry": Weakness(
        "The data is wrong after a response from {callee} to {service} is late",
        "A write that timed out has still happened, so a retry repeats it, or the caller's records lack it.",
        "Make the write idempotent, for example with a key that the client chooses, and only then retry it.",
    ),
    "split-brain": Weakness(
        "The data is wrong after a replica of {service} is cut off from its peers",
        "Both sides of a network partition accept writes, and some of them are lost or conflict.",
        "Acknowledge a write only when a majority of the replicas has it.",
    ),
    "crash": Weakness(
        "{service} crashes when {callee} fails",
        "All requests and jobs in {service} fail, also those that do not need {callee}.",
        "Handle the error of the call, and the error events of its client and connection pool.",
    ),
    "no-recovery": Weakness(
        "{service} does not recover after {callee} has failed",
        "A short outage lasts until an operator restarts {service}.",
        "Reconnect and subscribe again after an error, return connections to their pool also after a failure, and "
        "detect dead connections with a read timeout or heartbeats. If it only takes longer, raise "
        "--recovery-timeout.",
    ),
    "failed-restart": Weakness(
        "{service} does not work again after its own outage",
        "A crash or a deployment of {service} needs a repair by hand.",
        "Make it start from any state: remove stale lock and PID files, and wait for its dependencies. If it only "
        "takes longer, raise --recovery-timeout.",
    ),
    "missing-timeout": Weakness(
        "No timeout ends the calls from {service} to {callee}",
        "When {callee} stops responding, requests and jobs wait without end, and use up threads and connections.",
        "Give the call a deadline that covers connecting, reading and all retries. If it has a longer one on "
        "purpose, raise --call-timeout.",
    ),
    "missing-failover": Weakness(
        "Requests do not fail over to another replica of {service}",
        "The failure of one replica is an outage, although the others work.",
        "Let the callers use all replicas, with a timeout for each attempt and a retry on another replica, or with "
        "health checks. If the failover only takes longer, raise --call-timeout.",
    ),
    "required-dependency": Weakness(
        "The check fails without {service}, which is declared as optional",
        "The outage of a minor feature is an outage of the application.",
        "Catch the errors and timeouts of its calls, and continue with a default.",
    ),
    "control-plane": Weakness(
        "Requests fail during a fault of the mesh's control plane",
        "The application depends on the control plane, although it should not.",
        "Check whether the check itself uses the control plane. Otherwise, report this as a bug in raftmesh.",
    ),
    "retry-storm": Weakness(
        "{service} retries its calls to {callee} without a pause",
        "When {callee} has a problem, it gets many times its usual load, which prolongs the outage.",
        "Limit the number of attempts, and wait between them with exponential backoff and jitter.",
    ),
    "ungraceful-shutdown": Weakness(
        "{service} does not shut down gracefully",
        "Each deployment or restart of {service} cuts off the requests and jobs that it is working on.",
        "On the stop signal, stop accepting work, finish the rest, and exit. The signal must reach the program, so "
        "start it with `exec`, and set `stop_signal` if it expects another one.",
    ),
    "multiplied-latency": Weakness(
        "{service} multiplies the latency of {callee}",
        "When {callee} is a little slower, requests are many times slower.",
        "Replace the calls in a row by one batch or query, or make them concurrently.",
    ),
    "no-restart-policy": Weakness(
        "Nothing would restart {service} after a crash",
        "After a crash or an out-of-memory kill, the service is down until an operator starts it.",
        "Add `restart: unless-stopped` to each of these services.",
    ),
    "regression": Weakness(
        "{service} has a worse result than the accepted one",
        "This fault affects users more than it did before.",
        "Find the change that caused it, or accept the new result with --update-accepted.",
    ),
}
DATA_KINDS = ("lost-data", "interrupted-write", "unhandled-failure", "unsafe-retry", "split-brain")
RECOVERY_KINDS = ("no-recovery", "failed-restart")
# Their evidence is a time limit or a failed check, which a busy machine can also cause.
TIMING_KINDS = (*RECOVERY_KINDS, "missing-timeout", "missing-failover", "required-dependency")
