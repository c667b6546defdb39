"""Checks of all meshes, and of one proxy."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterator, Mapping
from datetime import datetime
from typing import Any
from urllib.parse import quote

from mesh.documents.codec import decode
from mesh.proxies.layout import destinations_of, ports_of
from mesh.registry import KINDS
from mesh.resource import Resource
from mesh.view import View
from raftmesh.cli.doctor import statistics
from raftmesh.cli.doctor.findings import Finding
from raftmesh.cli.errors import CommandError
from raftmesh.client.client import Client, path_of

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
    path = path_of(KINDS[kind], mesh, name)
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
    found += _outbounds(client, where, decode(resource.body)) if kind == "Dataplane" else ()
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


def _outbounds(client: Client, where: str, proxy: Resource) -> Iterator[Finding]:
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
        fault = f"there is no {what}; start that service, or"
        if services:
            fault = f"{what} has no port {ref.port}, only {', '.join(map(str, ports)) or 'none'};"
        yield Finding(
            where, "outbound", "error", f"port {outbound.port} leads nowhere: {fault} correct the backendRef"
        )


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
