"""Checks of all meshes, and of one proxy."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterator, Mapping
from datetime import datetime
from typing import Any
from urllib.parse import quote

from mesh.registry import KINDS
from raftmesh.cli.client import Client
from raftmesh.cli.common import path_of
from raftmesh.cli.doctor import statistics
from raftmesh.cli.doctor.findings import Finding
from raftmesh.cli.errors import CommandError

Json = Mapping[str, Any]
# Each replica reports these itself.
_OF_REPLICAS = ("traffic-denied", "zone-disconnected")
FAILING_CALLS_MAX = 20


def of_meshes(client: Client, mesh: str) -> list[Finding]:
    """Broken services and proxies, failing calls and handshakes. mesh: "" for all. Raises CommandError."""
    params = {"mesh": mesh} if mesh else {}
    if mesh:
        client.call("GET", f"/meshes/{quote(mesh, safe='')}")
    troubles = client.call("GET", "/troubles", params=params).body
    found = [_trouble(each) for each in troubles["items"] if each["code"] not in _OF_REPLICAS]
    if more := troubles["total"] - len(troubles["items"]):
        found.append(
            Finding("meshes", "proxies", "warning", f"{more} more are not shown; mend the others first")
        )
    edges = client.call("GET", "/traffic", params=params, missing_ok=True).body.get("edges", ())
    failing = sorted((each for each in edges if each["errorRate"]), key=lambda each: -each["errorRate"])
    found += map(_failing_calls, failing[:FAILING_CALLS_MAX])
    sample = client.call("GET", "/troubles/handshakes", params=params, missing_ok=True).body
    found += map(_trouble, sample.get("items", ()))
    found = found or [Finding(mesh or "meshes", "proxies", "ok", "no proxy or service is in trouble")]
    if sample.get("read", 0) < sample.get("proxies", 0):
        message = f"{sample['read']} of {sample['proxies']} proxies told whether they turn away clients"
        found.append(
            Finding("meshes", "mTLS", "ok", f"{message}; a sample, of those that replicas can reach")
        )
    return found


def _trouble(trouble: Json) -> Finding:
    where = "/".join(filter(None, (trouble["mesh"], trouble["name"])))
    detail = f": {trouble['detail']}" if trouble["detail"] else ""
    message = f"{trouble['type']} {trouble['name']} {trouble['message']}{detail}; {trouble['remedy']}"
    return Finding(where, trouble["code"], trouble["severity"], message)


def _failing_calls(edge: Json) -> Finding:
    caller, destination = edge["source"]["name"], edge["destination"]["name"]
    message = (
        f"{edge['errorRate']:.2g} calls per second from {caller} to {destination} failed in the last minute"
    )
    remedy = f"run `raftmesh doctor dataplane` for a proxy of {caller}"
    return Finding(f"{edge['mesh']}/{caller}", "calls", "warning", f"{message}; {remedy}")


def of_proxy(client: Client, kind: str, mesh: str, name: str, during_s: float) -> list[Finding]:
    """What the control plane and Envoy know about a proxy. Raises CommandError.

    mesh: "" for a zone proxy. during_s: count the failures of this time; 0: all since Envoy started.
    """
    where = f"{mesh}/{name}" if mesh else name
    path = path_of(KINDS[kind], quote(mesh, safe=""), quote(name, safe=""))
    resource = client.call("GET", path, missing_ok=True)
    if resource.status == 404:
        remedy = "check the name and --mesh; if its runner was started, the runner's log has the reason"
        return [Finding(where, "connection", "error", f"there is no such {kind}; {remedy}")]
    topology = client.call("GET", "/topology").body
    own = (kind, mesh, name)
    found = [
        _trouble(each)
        for each in topology["troubles"]["items"]
        if _key(each) in (own, ("Mesh", mesh, mesh)) and each["code"] != "proxy-offline"
    ]
    found += _outbounds(
        client, where, resource.body, [each for each in topology["services"] if each["mesh"] == mesh]
    )
    if not any(each.name.startswith("token-expir") for each in found):
        found += _token(client, where, own)
    proxy = next((each for each in topology["proxies"] if _key(each) == own), None)
    if proxy is None or proxy["status"] == "offline":
        state = (
            f"is disconnected since {proxy['since']}" if proxy and proxy["since"] else "has never connected"
        )
        remedy = "start `raftmesh dp run`; its log names a wrong address, CA or token"
        return [*found, Finding(where, "connection", "error", f"{state}; {remedy}")]
    versions = f"runner {proxy['version']}, Envoy {proxy['envoyVersion']}"
    found.append(Finding(where, "connection", "ok", f"connected since {proxy['since']}; {versions}"))
    if proxy["certificateExpires"] and not any(each.name.startswith("certificate") for each in found):
        found.append(Finding(where, "certificate", "ok", f"valid until {proxy['certificateExpires']}"))
    return found + _of_envoy(client, path, where, during_s)


def _token(client: Client, where: str, proxy: tuple[str, str, str]) -> Iterator[Finding]:
    """The time left of a proxy's token, if it is not announced as a trouble."""
    params = dict(zip(("type", "mesh", "name"), proxy, strict=True))
    for each in client.call("GET", "/expirations", params=params, missing_ok=True).body.get("items", ()):
        is_over = datetime.fromisoformat(each["expires"]).timestamp() <= time.time()
        renewal = "its runner renews it while it runs" if each["renews"] else "it does not renew itself"
        yield Finding(where, "token", "error" if is_over else "ok", f"{each['message']}; {renewal}")


def _key(row: Json) -> tuple[str, str, str]:
    return row["type"], row["mesh"], row["name"]


def _outbounds(client: Client, where: str, proxy: Json, services: list[Json]) -> Iterator[Finding]:
    """An outbound whose backendRef names nothing gets no listener, so Envoy counts no failure of it."""
    stored = {
        (each["type"], each[name]): each["resource"] for name in ("name", "resource") for each in services
    }
    for outbound in proxy.get("networking", {}).get("outbound", ()):
        kind, name, port = map(outbound.get("backendRef", {}).get, ("kind", "name", "port"))
        if not name:
            continue
        fault = f"there is no {kind} {name}; start that service, or"
        if (kind, name) in stored:
            service = client.call("GET", path_of(KINDS[kind], proxy["mesh"], stored[kind, name])).body
            ports = [each["port"] for each in service["spec"].get("ports", ())]
            if not ports or not port or port in ports:
                continue
            fault = f"{kind} {name} has no port {port}, only {', '.join(map(str, ports))};"
        message = f"port {outbound['port']} leads nowhere: {fault} correct the backendRef"
        yield Finding(where, "outbound", "error", message)


def _of_envoy(client: Client, path: str, where: str, during_s: float) -> list[Finding]:
    def read() -> statistics.Statistics:
        return statistics.parse(str(client.call("GET", f"{path}/stats", params={"usedonly": "false"}).body))

    try:
        before = read() if during_s else None
        time.sleep(during_s)
        now = read()
    except CommandError as error:
        remedy = (
            "" if error.status in (401, 403) else "; let the replicas reach the --admin-port of its runner"
        )
        return [Finding(where, "requests", "error", f"cannot read Envoy's statistics: {error}{remedy}")]
    addresses: Mapping[str, str] = {}
    with contextlib.suppress(CommandError):  # it needs a right of its own
        addresses = statistics.applications(str(client.call("GET", f"{path}/clusters").body))
    failures = list(statistics.failures(where, now, before, addresses))
    if not failures:
        period = f"in {during_s:g} s" if during_s else "since it started"
        failures = [Finding(where, "requests", "ok", f"Envoy counted no failure {period}")]
    return [*statistics.state(where, now), *failures]
