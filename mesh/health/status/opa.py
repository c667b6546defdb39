"""The proxies at which a MeshOPA cannot decide: those without an agent, and the ports without requests (ADR 127)."""

from __future__ import annotations

from collections.abc import Iterator

from mesh.health.diagnostic import CODES, Diagnostic, diagnostic
from mesh.kinds.policy_checks import top_kind
from mesh.kinds.policy_structs import REQUESTS
from mesh.kinds.security.meshopa import AGENT_FEATURE, KIND, MeshOPA, sources_of
from mesh.policy.matching.proxy import Proxy, item_of, proxy_in
from mesh.policy.matching.targetref import consider, match_proxy
from mesh.policy.merging.single import single_rule
from mesh.reader import Reader
from mesh.resource import Resource

NAMED_MAX = 3


def opa_warnings(policy: Resource[MeshOPA], after: Reader) -> Iterator[str]:
    """Yield the warnings for the author of a MeshOPA."""
    for path, source in sources_of(policy.spec.default):
        if source.secret_name and after.get("Secret", policy.mesh, source.secret_name) is None:
            yield f'{path}: the Secret "{source.secret_name}" does not exist; all requests are denied until it does'
    for code, message in _gaps(after, policy):
        yield f'MeshOPA "{policy.display_name}" {message}; {CODES[code][1]}'


def undecided_requests(reader: Reader) -> Iterator[Diagnostic]:
    """Yield the MeshOPAs that cannot decide everywhere. One for the whole mesh is meant for the ports that it fits."""
    for policy in KIND.list(reader):
        for code, message in _gaps(reader, policy):
            if code != "opa-without-http" or top_kind(policy.spec.target_ref) != "Mesh":
                yield diagnostic(code, (*policy.key, policy.zone), message)


def _gaps(reader: Reader, policy: Resource[MeshOPA]) -> Iterator[tuple[str, str]]:
    item = item_of(policy)
    without_agent: dict[str, list[str]] = {}
    unchecked: list[str] = []
    for dataplane in reader.list("Dataplane", policy.mesh):
        proxy = proxy_in(reader, dataplane)
        if not consider(reader, item, proxy).selected:
            continue
        ports = dict(_ports(reader, dataplane, proxy))
        unchecked += [f"{dataplane.name}:{port}" for port, is_http in ports.items() if not is_http]
        unchecked += [] if ports else [dataplane.name]
        if any(ports.values()) and _lacks_agent(reader, dataplane):
            without_agent.setdefault(_outcome(reader, proxy), []).append(dataplane.name)
    for outcome, names in without_agent.items():
        yield "opa-absent", f"selects proxies without OPA, which {outcome} all requests: {_some(names)}"
    if unchecked:
        yield (
            "opa-without-http",
            f"does not check traffic that is not HTTP to an inbound or a builtin gateway: {_some(unchecked)}",
        )


def _ports(reader: Reader, dataplane: Resource, proxy: Proxy) -> Iterator[tuple[int, bool]]:
    """The ports of a proxy's inbounds and listeners, and whether they serve requests."""
    gateway = reader.get(*proxy.gateway_meta.key) if proxy.gateway_meta is not None else None
    for listener in gateway.spec.conf.listeners if gateway is not None and gateway.spec.conf else ():
        yield listener.port, listener.protocol.startswith("HTTP")
    for inbound in dataplane.spec.networking.inbound if dataplane.spec.networking else ():
        yield inbound.port, inbound.app_protocol in REQUESTS


def _lacks_agent(reader: Reader, dataplane: Resource) -> bool:
    """Whether it is connected, and its runner has said what it can do."""
    insight = reader.get("DataplaneInsight", dataplane.mesh, dataplane.name)
    if insight is None or not insight.spec.is_online or not insight.spec.metadata:
        return False
    features = insight.spec.metadata.get("features")
    return not isinstance(features, list | tuple) or AGENT_FEATURE not in features


def _outcome(reader: Reader, proxy: Proxy) -> str:
    rule = single_rule(KIND.name, match_proxy(reader, proxy, KIND.name).policies)
    auth = (rule.config.get("authConfig") if rule is not None else None) or {}
    return "allow" if auth.get("onAgentFailure") == "Allow" else "deny"


def _some(names: list[str]) -> str:
    more = len(names) - NAMED_MAX
    return ", ".join(names[:NAMED_MAX]) + (f" and {more} more" if more > 0 else "")
