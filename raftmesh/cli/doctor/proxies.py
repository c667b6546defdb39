"""Check one proxy: its connection, certificate and token, and the diagnostics that concern it."""

import time
from collections.abc import Iterator
from datetime import datetime

from mesh.registry import KINDS
from mesh.resource import PROXYLESS, SERVICE_TAG
from raftmesh.cli.doctor.problems import check_rows, rows_of
from raftmesh.cli.doctor.results import CheckResult
from raftmesh.client.client import Client, path_of
from raftmesh_api.problems import LIST_EXPIRATIONS
from raftmesh_api.topology import GET_TOPOLOGY, ProxyState


def of_proxy(client: Client, kind: str, mesh: str, name: str) -> list[CheckResult]:
    """Return the check results for one proxy. Raises CommandError.

    Args:
        mesh: Empty for a zone ingress or egress.
    """
    where = f"{mesh}/{name}" if mesh else name
    path = path_of(KINDS[kind], mesh, name)
    resource = client.call("GET", path, missing_ok=True)
    if resource.status == 404:
        remedy = "check the name and --mesh; if its runner was started, the runner's log has the reason"
        return [CheckResult(where, "connection", "error", f"there is no such {kind}; {remedy}")]
    topology = client.request(GET_TOPOLOGY)
    own = (kind, mesh, name)
    diagnosis = client.problems(mesh=mesh, instance=name)
    results = [_for_proxy(row) for row in rows_of(diagnosis) if row.name != "proxy-offline"]
    if not any(row.name.startswith(("token-expir", "proxy-refused")) for row in results):
        results += _token(client, where, own)
    proxy = next((candidate for candidate in topology.proxies if _key(candidate) == own), None)
    if proxy is not None and proxy.status == "unknown":
        message = f"unknown since {proxy.unknown_since}, because zone {proxy.zone} is disconnected"
        return [*results, CheckResult(where, "connection", "unknown", message)]
    if proxy is None or proxy.status == "offline":
        state = (
            f"has been disconnected since {proxy.since}" if proxy and proxy.since else "has never connected"
        )
        remedy = "start `raftmesh dp run`; its log shows whether the address, CA or token is wrong"
        if any(row.name == "proxy-awaited" for row in results):
            remedy = "do not restart it while it cannot reach the control plane"
        results.append(CheckResult(where, "connection", "error", f"{state}; {remedy}"))
        return [*results, *check_rows(proxy)] if proxy else results
    is_proxyless = f"{PROXYLESS}=true" in proxy.tags
    if _is_starting(client, path) and not any(row.status == "error" for row in results):
        who = "its gRPC application" if is_proxyless else "Envoy"
        results.append(
            CheckResult(where, "start", "error", f"{who} has not accepted its listeners yet; use --wait")
        )
    envoy = "proxyless" if is_proxyless else f"Envoy {proxy.envoy_version}"
    versions = f"runner {proxy.version}, {envoy}"
    results.append(CheckResult(where, "connection", "ok", f"connected since {proxy.since}; {versions}"))
    if proxy.certificate_expires and not any(row.name.startswith("certificate") for row in results):
        results.append(CheckResult(where, "certificate", "ok", f"valid until {proxy.certificate_expires}"))
    results += check_rows(proxy)
    if proxy.role == "gateway":
        results += _listener_certificates(client, where, proxy)
    return results


def _for_proxy(row: CheckResult) -> CheckResult:
    """Make a mesh without permissions a warning: every new mesh begins like that, and its proxies are healthy."""
    return row._replace(status="warning") if (row.name, row.status) == ("traffic-denied", "error") else row


def _listener_certificates(client: Client, where: str, proxy: ProxyState) -> Iterator[CheckResult]:
    """Yield the remaining lifetime of each gateway listener certificate that no diagnostic reports."""
    for item in client.request(LIST_EXPIRATIONS, params={"type": "MeshGateway", "mesh": proxy.mesh}).items:
        if f"{SERVICE_TAG}={item.service}" in proxy.tags and not item.announced:
            yield CheckResult(where, "listener certificate", "ok", f"{item.source} {item.message}")


def _is_starting(client: Client, path: str) -> bool:
    overview = client.call("GET", f"{path}/_overview", missing_ok=True).body
    insight = next((value for field, value in overview.items() if field.endswith("Insight")), None) or {}
    return any(stream.get("state") == "starting" for stream in insight.get("subscriptions", ())[-1:])


def _token(client: Client, where: str, proxy: tuple[str, str, str]) -> Iterator[CheckResult]:
    """Yield a row with the remaining lifetime of a proxy's token, and whether it is renewed automatically."""
    params = dict(zip(("type", "mesh", "name"), proxy, strict=True))
    for expiration in client.request(LIST_EXPIRATIONS, params=params).items:
        is_over = datetime.fromisoformat(expiration.expires).timestamp() <= time.time()
        renewal = (
            "its runner renews it automatically" if expiration.renews else "it is not renewed automatically"
        )
        yield CheckResult(where, "token", "error" if is_over else "ok", f"{expiration.message}; {renewal}")


def _key(row: ProxyState) -> tuple[str, str, str]:
    return row.type, row.mesh, row.name
