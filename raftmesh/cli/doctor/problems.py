"""Format the server's diagnostics as `doctor` rows, for all meshes, one service or one call."""

from collections.abc import Iterator, Sequence
from datetime import datetime
from urllib.parse import quote

from mesh.analysis.diagnostic import Diagnostic
from mesh.analysis.service_names import find_service
from mesh.errors import closest
from mesh.kinds.proxies.pods import readable_name
from mesh.wording import some_of, terminated
from raftmesh.cli.doctor.results import CheckResult, Status
from raftmesh.cli.figures import describe_figures, format_rate, graph_of
from raftmesh.cli.output import pluralize
from raftmesh.cli.resources.columns import check_state
from raftmesh.cli.tables import age
from raftmesh.client.client import Client
from raftmesh_api.problems import Change, Diagnosis, FailingCall
from raftmesh_api.topology import GET_TOPOLOGY, ProxyState
from raftmesh_api.traffic import GET_TRAFFIC, Figures, GraphCall

CALLS_SHOWN_MAX, PASSING_CALLS_SHOWN_MAX, INSTANCES_SHOWN_MAX = 5, 20, 10
# It takes five successes to rule out, with 95 % confidence, that half of the calls fail.
CALLS_MIN = 5
_OF_CHECKS: dict[str, Status] = {"failing": "warning", "unknown": "unknown"}


def headline(problem: Diagnostic) -> str:
    """Return a one-sentence summary that names the affected resource and its problem."""
    subject = " ".join(filter(None, (problem.type, readable_name(problem.name))))
    return f"{subject} {problem.message}" + (f": {problem.detail}" if problem.detail else "")


def rows_of(diagnosis: Diagnosis) -> list[CheckResult]:
    """Return a row for each problem, whose lines lead from the symptom to the remedy."""
    rows = [
        CheckResult(
            "/".join(filter(None, (problem.mesh, readable_name(problem.name)))) or "meshes",
            problem.code,
            _status(problem),
            "\n".join(_lines(problem, diagnosis.time)),
        )
        for problem in diagnosis.items
    ]
    if more := diagnosis.total - len(diagnosis.items):
        rows.append(
            CheckResult("meshes", "proxies", "warning", f"{more} more are not shown; fix the others first")
        )
    return rows


def _status(problem: Diagnostic) -> Status:
    if problem.silence:
        return "silenced"
    return "ok" if problem.severity == "info" else problem.severity


def _lines(problem: Diagnostic, now: str) -> Iterator[str]:
    summary = headline(problem)
    yield terminated(summary)
    if unnamed := [name for name in problem.instances if name not in summary]:
        yield f"Instances: {some_of(unnamed, INSTANCES_SHOWN_MAX)}."
    if calls := problem.calls:
        more = f"; and {len(calls) - CALLS_SHOWN_MAX} more" if len(calls) > CALLS_SHOWN_MAX else ""
        yield f"Calls: {'; '.join(_call(call, now) for call in calls[:CALLS_SHOWN_MAX])}{more}."
    if problem.since:
        change = f", after {_change(problem.change)}" if problem.change else ""
        elapsed = age(problem.since, datetime.fromisoformat(now))
        when = f"at {problem.since}, by a clock that was ahead" if elapsed == "never" else f"{elapsed} ago"
        yield f"Began {when}{change}."
    yield f"Remedy: {terminated(problem.remedy)}"
    if silence := problem.silence:
        yield f"Silence {silence.id} by {silence.created_by}, until {silence.ends_at}: {silence.comment}"
    elif problem.id and problem.severity != "info":
        yield f"Problem ID: {problem.id}"


def _call(call: FailingCall, now: str) -> str:
    ends = f"{readable_name(call.caller) or 'other clients'} to {readable_name(call.service) or 'no service'}"
    if call.failed_calls:
        ago = age(call.last_call, datetime.fromisoformat(now))
        return f"{ends}, {pluralize(call.failed_calls, 'call')} failed, {ago} ago"
    if call.error_rate:
        share = call.error_rate / max(call.rate, call.error_rate)
        period = f" (average over {call.window_seconds:.0f}s)" if call.window_seconds else ""
        return f"{ends}, {share:.0%} of {format_rate(call.rate)}/s fail{period}"
    return ends + (
        f", {format_rate(call.retried_rate)} attempts/s fail and are retried" if call.retried_rate else ""
    )


def _change(change: Change) -> str:
    if change.action in ("joined", "left"):
        return f"{change.type} {change.display_name} {change.action}"
    undo = f" (index {change.index})" if change.undoable else ""
    return f"{change.type} {change.display_name} was {change.action} by {change.actor}{undo}"


def check_rows(proxy: ProxyState) -> Iterator[CheckResult]:
    """Yield a row for each check of a proxy. Its diagnostics decide whether a failure is also an error."""
    for check in proxy.checks:
        message = f"{check.check} {check_state(check)}"
        yield CheckResult(f"{proxy.mesh}/{proxy.name}", "check", _OF_CHECKS.get(check.state, "ok"), message)


def of_meshes(client: Client, mesh: str) -> list[CheckResult]:
    """Return a row for each problem, including advice. Raises CommandError.

    Args:
        mesh: The mesh to check, or "" for all.
    """
    if mesh:
        client.call("GET", f"/meshes/{quote(mesh, safe='')}")
    rows = rows_of(client.problems(mesh=mesh, advice=True))
    if all(row.status == "ok" for row in rows):
        rows.insert(
            0, CheckResult(mesh or "meshes", "proxies", "ok", "no problems with proxies, services or calls")
        )
    return rows


def of_service(client: Client, mesh: str, service: str, caller: str = "") -> list[CheckResult]:
    """Return the check results for a service, its instances and its calls. Raises CommandError.

    Args:
        caller: If set, check only this caller's calls to the service.
    """
    client.call("GET", f"/meshes/{quote(mesh, safe='')}")
    topology = client.request(GET_TOPOLOGY)
    known = [entry for entry in topology.services if entry.mesh == mesh]
    proxies = [proxy for proxy in topology.proxies if proxy.mesh == mesh]
    names = {name for entry in known for name in (entry.name, *entry.callers)}
    service, caller = (find_service(given, known, proxies)[0] for given in (service, caller))
    diagnosis = client.problems(mesh=mesh, service=service, caller=caller)
    calls = [call for problem in diagnosis.items for call in problem.calls]
    for name in filter(None, (caller, service)):
        if name not in names and all(name not in (failing.caller, failing.service) for failing in calls):
            hint = (
                f"did you mean {similar}?"
                if (similar := closest(name, set(map(readable_name, names))))
                else "`raftmesh get services` lists them"
            )
            return [CheckResult(f"{mesh}/{name}", "service", "error", f"there is no such service; {hint}")]
    rows = rows_of(diagnosis)
    subject = f"{mesh}/{readable_name(service)}"
    for summary in known:
        if summary.name == service and summary.unknown_since:
            message = f"unknown since {summary.unknown_since}, because zone {summary.zone} is disconnected"
            rows.append(CheckResult(subject, "instances", "unknown", message))
        if summary.name == service and summary.serving:
            state = "hold the role" if summary.held_role else "are connected and ready"
            message = f"{summary.serving} of {len(summary.proxies)} {state} in zone {summary.zone}"
            rows.append(CheckResult(subject, "instances", "ok", message))
        if summary.name == service and summary.unmeshed:
            message = f"ready pods without a sidecar, which get its calls in plain text: {summary.unmeshed}"
            rows.append(CheckResult(subject, "instances", "ok", message))
    members = {name for entry in known if entry.name == service for name in entry.proxies}
    instances = [proxy for proxy in proxies if proxy.name in members]
    rows += (row for proxy in instances for row in check_rows(proxy))
    return rows + _other_calls(client, mesh, service, caller, calls)


def _other_calls(
    client: Client, mesh: str, service: str, caller: str, failing: Sequence[FailingCall]
) -> list[CheckResult]:
    """Return rows with the rates of the calls that no problem affects, and the sum of a service's callers."""
    params = {"mesh": mesh, "service": service, "caller": caller, "include": "graph"}
    traffic = client.request(GET_TRAFFIC, params=params)
    graph = graph_of(traffic)
    services = {known.id: known for known in graph.services}
    subject, rows = f"{mesh}/{readable_name(service)}", []
    for call in graph.calls:
        source, to = services[call.from_], services[call.to]
        # A caller that is switched off is no reason to doubt its destination, whose own proxies tell.
        is_shown = (
            call.traffic.rate
            or (call.traffic.is_tcp and call.traffic.active)
            or (caller and not call.traffic.known)
        )
        if is_shown and not (failing and call.problems):
            destination = "addresses outside the mesh" if to.role == "Passthrough" else readable_name(to.name)
            ends = f"{readable_name(source.name)} to {destination}"
            rows.append(_call_row(subject, ends, call, traffic.window_seconds))
    rows.sort(key=lambda row: row.status == "ok")
    del rows[PASSING_CALLS_SHOWN_MAX:]
    total = f"receives {describe_figures(graph.total)}"
    if not rows and not failing:
        message = "inconclusive, because no call was seen in the last minute; make some, and run this again"
        return [CheckResult(subject, "calls", "unknown", message if graph.total.known else total)]
    # The problems are the verdict on errors. Their rows have the rates of the failing calls.
    if not caller and not failing and sum(len(known.incoming) for known in graph.services) > 1:
        is_whole = graph.total.known and not graph.total.partial
        rows.append(
            CheckResult(subject, "traffic", "ok" if is_whole else "unknown", f"{total} from all callers")
        )
    return rows


def _call_row(subject: str, ends: str, call: GraphCall, window_s: float) -> CheckResult:
    message = f"{ends}: {describe_figures(call.traffic)}"
    unseen = "".join(f". {sentence}" for sentence in call.unseen)
    if not call.traffic.rate:
        return CheckResult(subject, "calls", "unknown", message + unseen)
    if doubt := _inconclusive_reason(call.traffic, window_s):
        message += f"; inconclusive, because {doubt}"
    return CheckResult(subject, "calls", "unknown" if doubt else "ok", message + unseen)


def _inconclusive_reason(figures: Figures, window_s: float) -> str:
    """Return why some traffic does not prove that its calls work; "" if enough of them succeed."""
    rate = figures.rate or 0.0
    succeeded = without_error = rate - (figures.error_rate or 0.0)
    if figures.grpc_statuses:
        succeeded = figures.grpc_statuses.get("OK", 0.0)
    elif figures.statuses:
        succeeded = min(succeeded, figures.statuses.get("1xx", 0.0) + figures.statuses.get("2xx", 0.0))
    # Failures that no problem lists have ended, but stay in the window for a while.
    if succeeded <= without_error / 2:
        return f"only {succeeded / rate:.0%} are known to succeed"
    return "too few calls have succeeded" if succeeded * window_s < CALLS_MIN else ""
