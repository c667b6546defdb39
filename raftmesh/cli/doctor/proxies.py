"""Checks of all meshes, and of one proxy: the rows for the diagnostics of the control plane (ADR 91)."""

from __future__ import annotations

import time
from collections.abc import Iterator, Mapping
from datetime import datetime
from typing import Any
from urllib.parse import quote

from mesh.documents.codec import decode
from mesh.health.counters import increases
from mesh.health.diagnostic import Diagnostic, Diagnostics, SampledDiagnostics
from mesh.proxies.layout import destinations_of, ports_of
from mesh.registry import KINDS
from mesh.resource import Resource
from mesh.view import View
from raftmesh.cli.doctor.results import CheckResult, Status, decode_response
from raftmesh.cli.errors import CommandError
from raftmesh.client.client import Client, path_of

Json = Mapping[str, Any]
# Each replica reports these itself.
_OF_REPLICAS = ("traffic-denied", "zone-disconnected")
FAILING_CALLS_MAX = 20
_TOO_OLD = "the release of the replica is too old for this check; upgrade it"


def of_meshes(client: Client, mesh: str) -> list[CheckResult]:
    """Broken services and proxies, failing calls and handshakes. mesh: "" for all. Raises CommandError."""
    params = {"mesh": mesh} if mesh else {}
    if mesh:
        client.call("GET", f"/meshes/{quote(mesh, safe='')}")
    diagnostics = decode_response(client.call("GET", "/troubles", params=params).body, Diagnostics)
    rows = [_row(each) for each in diagnostics.items if each.code not in _OF_REPLICAS]
    if more := diagnostics.total - len(diagnostics.items):
        rows.append(
            CheckResult("meshes", "proxies", "warning", f"{more} more are not shown; fix the others first")
        )
    rows += _failing_calls(client, params)
    response = client.call("GET", "/troubles/handshakes", params=params, missing_ok=True)
    sample = SampledDiagnostics(0, [], 0, 0)
    if response.status != 404:
        sample = decode_response(response.body, SampledDiagnostics)
    rows += map(_row, sample.items)
    rows = rows or [CheckResult(mesh or "meshes", "proxies", "ok", "no problems with proxies or services")]
    if sample.read < sample.proxies:
        message = f"{sample.read} of {sample.proxies} proxies reported whether they are rejecting clients"
        rows.append(
            CheckResult("meshes", "mTLS", "ok", f"{message}; sampled from those that replicas can reach")
        )
    return rows


def _row(diagnostic: Diagnostic) -> CheckResult:
    where = "/".join(filter(None, (diagnostic.mesh, diagnostic.name)))
    detail = f": {diagnostic.detail}" if diagnostic.detail else ""
    message = f"{diagnostic.type} {diagnostic.name} {diagnostic.message}{detail}; {diagnostic.remedy}"
    return CheckResult(where, diagnostic.code, _status(diagnostic), message)


def _status(diagnostic: Diagnostic) -> Status:
    return "ok" if diagnostic.severity == "info" else diagnostic.severity


def _failing_calls(client: Client, params: dict[str, str]) -> Iterator[CheckResult]:
    traffic = client.call("GET", "/traffic", params=params | {"diagnostics": "true"}, missing_ok=True).body
    if "diagnostics" not in traffic:
        if traffic.get("edges"):
            yield CheckResult("meshes", "calls", "warning", _TOO_OLD)
        return
    failing = [each for each in decode_response(traffic["diagnostics"], Diagnostics).items if each.caller]
    for call in failing[:FAILING_CALLS_MAX]:
        message = f"{call.error_rate:.2g} calls per second from {call.caller} to {call.name} failed in the last minute"
        remedy = f"run `raftmesh doctor dataplane` for a proxy of {call.caller}"
        yield CheckResult(f"{call.caller_mesh}/{call.caller}", "calls", "warning", f"{message}; {remedy}")


def of_proxy(client: Client, kind: str, mesh: str, name: str, during_s: float) -> list[CheckResult]:
    """Return what the control plane and Envoy know about a proxy. Raises CommandError.

    mesh: "" for a zone proxy. during_s: count the failures of this time; 0: all since Envoy started.
    """
    where = f"{mesh}/{name}" if mesh else name
    path = path_of(KINDS[kind], mesh, name)
    resource = client.call("GET", path, missing_ok=True)
    if resource.status == 404:
        remedy = "check the name and --mesh; if its runner was started, the runner's log has the reason"
        return [CheckResult(where, "connection", "error", f"there is no such {kind}; {remedy}")]
    topology = client.call("GET", "/topology").body
    own = (kind, mesh, name)
    results = [
        _row(each)
        for each in decode_response(topology["troubles"], Diagnostics).items
        if (each.type, each.mesh, each.name) in (own, ("Mesh", mesh, mesh)) and each.code != "proxy-offline"
    ]
    results += _outbounds(client, where, decode(resource.body)) if kind == "Dataplane" else ()
    if not any(each.name.startswith("token-expir") for each in results):
        results += _token(client, where, own)
    proxy = next((each for each in topology["proxies"] if _key(each) == own), None)
    if proxy is None or proxy["status"] == "offline":
        state = (
            f"has been disconnected since {proxy['since']}"
            if proxy and proxy["since"]
            else "has never connected"
        )
        remedy = "start `raftmesh dp run`; its log shows whether the address, CA or token is wrong"
        return [*results, CheckResult(where, "connection", "error", f"{state}; {remedy}")]
    versions = f"runner {proxy['version']}, Envoy {proxy['envoyVersion']}"
    results.append(CheckResult(where, "connection", "ok", f"connected since {proxy['since']}; {versions}"))
    if proxy["certificateExpires"] and not any(each.name.startswith("certificate") for each in results):
        results.append(CheckResult(where, "certificate", "ok", f"valid until {proxy['certificateExpires']}"))
    return results + _of_envoy(client, path, where, during_s)


def _token(client: Client, where: str, proxy: tuple[str, str, str]) -> Iterator[CheckResult]:
    """The time left of a proxy's token, if it is not announced by a diagnostic."""
    params = dict(zip(("type", "mesh", "name"), proxy, strict=True))
    for expiration in client.call("GET", "/expirations", params=params, missing_ok=True).body.get(
        "items", ()
    ):
        is_over = datetime.fromisoformat(expiration["expires"]).timestamp() <= time.time()
        renewal = (
            "its runner renews it automatically"
            if expiration["renews"]
            else "it is not renewed automatically"
        )
        yield CheckResult(where, "token", "error" if is_over else "ok", f"{expiration['message']}; {renewal}")


def _key(row: Json) -> tuple[str, str, str]:
    return row["type"], row["mesh"], row["name"]


def _outbounds(client: Client, where: str, proxy: Resource) -> Iterator[CheckResult]:
    """An outbound whose backendRef names nothing gets no listener, so Envoy counts no failure of it."""
    outbounds = [each for each in proxy.spec.networking.outbound if each.backend_ref is not None]
    paths = {path_of(KINDS[each.backend_ref.kind], proxy.mesh) for each in outbounds}
    view = View.of(decode(each) for path in paths for each in client.items(path))
    for outbound in outbounds:
        ref = outbound.backend_ref
        what = f"{ref.kind} {ref.name}" if ref.name else f"{ref.kind} with the labels {ref.labels}"
        services = destinations_of(view, proxy, ref)
        ports = sorted({port.port for service in services for port in ports_of(service)})
        if ports and (not ref.port or ref.port in ports):
            continue
        problem = f"there is no {what}; start that service, or"
        if services:
            problem = f"{what} has no port {ref.port}, only {', '.join(map(str, ports)) or 'none'};"
        yield CheckResult(
            where,
            "outbound",
            "error",
            f"port {outbound.port} leads nowhere: {problem} correct the backendRef",
        )


def _of_envoy(client: Client, path: str, where: str, during_s: float) -> list[CheckResult]:
    def read() -> list[Diagnostic]:
        body = client.call("GET", f"{path}/_diagnostics", params={"usedonly": "false"}).body
        return [each for each in decode_response(body, Diagnostics).items if each.severity != "info"]

    try:
        before = read() if during_s else None
        time.sleep(during_s)
        now = read()
    except CommandError as error:
        if error.status == 404 and "unknown path" in str(error):
            return [CheckResult(where, "requests", "warning", _TOO_OLD)]
        remedy = (
            "" if error.status in (401, 403) else "; let the replicas reach the --admin-port of its runner"
        )
        return [CheckResult(where, "requests", "error", f"cannot read Envoy's statistics: {error}{remedy}")]
    failures, since = [each for each in now if each.counter], " since Envoy started"
    if before is not None:
        failures, since = list(increases(before, failures)), ""
    rows = [
        CheckResult(where, each.code, _status(each), f"{each.message}; {each.remedy}")
        for each in now
        if not each.counter
    ]
    rows += (
        CheckResult(where, each.code, _status(each), f"{each.count} {each.message}{since}; {each.remedy}")
        for each in failures
    )
    if not failures:
        period = f"in {during_s:g} s" if during_s else "since it started"
        rows.append(CheckResult(where, "requests", "ok", f"Envoy counted no failures {period}"))
    return rows
