"""Gates: how a sidecar enforces its host's checks, without a control plane.

    caller --ALPN: role--> its own filter chain --> its own cluster --> application
                              |                        |
                        runtime flags             health check
                              +-------- runner --------+

A gate is a copy of an inbound's filter chain and cluster. Envoy health-checks the cluster at the runner, which holds
each request until the result changes (dp/instance/checks/gates.py). An unhealthy cluster takes no call, and that of a
role closes its TCP connections. That also happens if the runner has died. The runner closes the rest: HTTP streams, and
the connections of a cluster that has been replaced since.

A TCP call reaches the cluster only after the TLS handshake, when its caller no longer retries. So while a check fails,
the runner also sets a runtime flag, with which the chain closes new connections before the handshake.

The instance itself decides, so neither a restore nor a restart of a control plane can bring a former role back.
"""

from collections.abc import Iterator
from typing import Any

from mesh import naming
from mesh.instance_status import (
    CLOSE_QUERY,
    GATE_HOLD_S,
    MARK_LEVEL,
    MARK_OPTION,
    gate_flag,
    gate_mark,
    gate_path,
)
from xds.ecds.split import GATE_FILTER, METADATA
from xds.encode import encode
from xds.engine import Context, Query, derivation
from xds.envoy.draft import (
    Draft,
    Fields,
    copy_draft,
    duration,
    message,
    named_extension,
    seconds,
    stat_name,
    wrap_value,
)
from xds.envoy.messages import cluster, hcm, transparency
from xds.model.inbound import LOOPBACK, Gate, Inbound
from xds.proto import msg, parse
from xds.types import CLUSTER, Encoded

_LOCAL_RATE_LIMIT = "envoy.extensions.filters.network.local_ratelimit.v3.LocalRateLimit"
# A change of the result in this pause between two requests waits for its end.
_PAUSE = "50ms"
# A gate outlasts a restart of the runner, and closes after so many requests, a second apart, without a response.
_UNANSWERED_MAX = 10


def cluster_name(inbound: Inbound, checks: tuple[str, ...]) -> str:
    """Return the name of the cluster that is healthy while these checks pass."""
    return f"{inbound.cluster_name}:checks:{','.join(checks)}"


@derivation
def gate_cluster(
    ctx: Context, name: str, application: Query, proxy: str, gate: Gate, runner_port: int
) -> Encoded:
    """Return a copy of the application's cluster that is healthy while a gate's checks pass.

    Args:
        proxy: The proxy's ID. Another runner may get the port later, and must not answer for this one.
        runner_port: 0 if the runner has no checks, which then never pass.
    """
    original = ctx.derive(application)
    copy: Any = parse(msg(cluster.CLUSTER), original.body)
    copy.name = copy.load_assignment.cluster_name = name
    # Dashboards and `doctor` keep finding the application's counters.
    copy.alt_stat_name = stat_name(original.name)
    if not runner_port:
        del copy.load_assignment.endpoints[:]
        return encode(CLUSTER, name, copy)
    runner = copy.load_assignment.endpoints[0].lb_endpoints[0].endpoint.health_check_config.address
    runner.socket_address.address, runner.socket_address.port_value = LOOPBACK, runner_port
    if ":" in copy.upstream_bind_config.source_address.address:
        copy.upstream_bind_config.extra_source_addresses.add(
            address=cluster.source_address(4)["source_address"]
        )
    path = gate_path(proxy, gate.cluster_checks)
    if gate.role:
        copy.upstream_bind_config.socket_options.add(
            level=MARK_LEVEL, name=MARK_OPTION, int_value=gate_mark(path)
        )
        path += CLOSE_QUERY
    copy.health_checks.append(_health_check(path))
    copy.common_lb_config.healthy_panic_threshold.value = 0
    copy.common_lb_config.update_merge_window.seconds = 0
    copy.close_connections_on_host_health_failure = bool(gate.role)
    if gate.role:
        copy.ClearField("outlier_detection")  # an ejection would close the connections, too
    return encode(CLUSTER, name, copy)


def _health_check(path: str) -> Any:
    pauses = ("interval", "unhealthy_interval", "no_traffic_interval", "no_traffic_healthy_interval")
    draft = dict.fromkeys(pauses, duration(_PAUSE)) | {
        "timeout": seconds(GATE_HOLD_S + 1),
        "healthy_threshold": wrap_value(1),
        # Envoy applies these two only to failures without a response. A 503 counts at once.
        "unhealthy_threshold": wrap_value(_UNANSWERED_MAX),
        "unhealthy_edge_interval": seconds(1),
        "http_health_check": {"host": "localhost", "path": path},
    }
    return message("envoy.config.core.v3.HealthCheck", draft)


def add_gates(draft: Draft, inbound: Inbound) -> None:
    """Lead the calls of a completed inbound listener through its gates. Calls by address pass none."""
    chains = draft["filter_chains"]
    added = []
    if inbound.security is not None:
        hcm.add_tls_inspector(draft)
        chains = [chain for chain in chains if "transport_socket" in chain]
        added = list(_selected_chains(chains, inbound))
    for gate in inbound.gates:
        for chain in () if gate.role else chains:
            _lead_through(chain, gate, inbound)
    draft["filter_chains"] += added


def _selected_chains(secured: list[Draft], inbound: Inbound) -> Iterator[Draft]:
    """Yield the copies of the chain for other proxies that these select by ALPN."""
    original = max(secured, key=lambda chain: "application_protocols" in chain.get("filter_chain_match", {}))
    for gate in inbound.gates:
        chain = copy_draft(original)
        protocol = naming.role_alpn(gate.role) if gate.role else naming.ALPN_BY_ADDRESS
        chain.setdefault("filter_chain_match", {})["application_protocols"] = [protocol]
        if gate.role:
            _lead_through(chain, gate, inbound)
            # Envoy does not close the connections of a replaced cluster, so they drain with their chain.
            chain["metadata"] = {"filter_metadata": {METADATA: Fields({"cluster": gate.cluster_version})}}
        yield chain


def _lead_through(chain: Draft, gate: Gate, inbound: Inbound) -> None:
    name, listener = cluster_name(inbound, gate.cluster_checks), {"filter_chains": [chain]}
    for proxy in hcm.tcp_proxies(listener):
        proxy["cluster"] = name
    for manager in hcm.managers(listener):
        transparency.mark_refusals(manager)
        for route in hcm.routes_of(manager):
            if route.get("route", {}).get("cluster") == inbound.cluster_name:
                route["route"]["cluster"] = name
    chain["filters"] = [*map(_refusal_filter, gate.checks), *chain["filters"]]


def _refusal_filter(check: str) -> Draft:
    """Return a filter that closes all new connections while a check's runtime flag is set."""
    config = {
        "stat_prefix": "checks",
        "token_bucket": {"max_tokens": 0, "fill_interval": seconds(3600)},
        "runtime_enabled": {"default_value": wrap_value(False), "runtime_key": gate_flag(check)},
    }
    return named_extension(GATE_FILTER, _LOCAL_RATE_LIMIT, config)
