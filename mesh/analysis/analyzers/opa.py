"""The proxies at which a MeshOPA cannot decide: those without an agent, and the ports without requests (ADR 127)."""

from __future__ import annotations

from collections.abc import Iterator

from mesh.analysis.diagnostic import CODES, Diagnostic, diagnostic
from mesh.analysis.topology import Topology
from mesh.kinds.policy_checks import top_kind
from mesh.kinds.policy_structs import REQUESTS
from mesh.kinds.security.meshopa import AGENT_FEATURE, KIND, MeshOPA, sources_of
from mesh.policy.matching.proxy import Proxy, item_of, proxy_in
from mesh.policy.matching.targetref import consider, match_proxy
from mesh.policy.merging.single import single_rule
from mesh.reader import Reader
from mesh.resource import ALLOW_UNENFORCED, Resource, ResourceKey, is_binding, is_proxyless

NAMED_MAX = 3
_UNCHECKED = "does not check traffic that is not HTTP to an inbound or a builtin gateway"


def opa_warnings(policy: Resource[MeshOPA], after: Reader) -> Iterator[str]:
    """Yield the warnings for the author of a MeshOPA."""
    for path, source in sources_of(policy.spec.default):
        if source.secret_name and after.get("Secret", policy.mesh, source.secret_name) is None:
            yield f'{path}: the Secret "{source.secret_name}" does not exist; all requests are denied until it does'
    without_agent, unchecked = _gaps(after, policy)
    subject = f'MeshOPA "{policy.display_name}"'
    for outcome in sorted(set(without_agent.values())):
        names = _some([key.name for key, each in without_agent.items() if each == outcome])
        yield f"{subject} selects proxies without OPA, which {outcome} all requests: {names}; {CODES['opa-absent'][1]}"
    if unchecked:
        yield f"{subject} {_without_http(policy)}: {_some(unchecked)}; {CODES['opa-without-http'][1]}"


def undecided_requests(reader: Reader, topology: Topology) -> Iterator[Diagnostic]:
    """Yield where MeshOPAs cannot decide. The author of a label has chosen what happens without HTTP."""
    absent = {}
    for policy in KIND.list(reader):
        without_agent, unchecked = _gaps(reader, policy)
        for key, outcome in without_agent.items():
            absent[key] = f"has no OPA for MeshOPA {policy.display_name}, and will {outcome} all requests"
        is_chosen = is_binding(policy.labels) or policy.labels.get(ALLOW_UNENFORCED) == "true"
        # One for the whole mesh also selects proxies that receive nothing.
        gaps = _with_port(unchecked) if top_kind(policy.spec.target_ref) == "Mesh" else unchecked
        if gaps and not is_chosen:
            yield diagnostic("opa-without-http", (*policy.key, policy.zone), f"{_UNCHECKED}: {_some(gaps)}")
    for key, message in absent.items():
        if (proxy := topology.proxies.get(key)) is not None:
            yield diagnostic("opa-absent", (*key, proxy.zone), message)


def open_ports(reader: Reader, policy: Resource[MeshOPA]) -> str:
    """Return a predicate that names the ports that a MeshOPA selects and leaves open; "" if there are none."""
    ports = [] if is_binding(policy.labels) else _with_port(_gaps(reader, policy)[1])
    return f"{_UNCHECKED}: {_some(ports)}" if ports else ""


def _with_port(unchecked: list[str]) -> list[str]:
    return [name for name in unchecked if ":" in name]


def _without_http(policy: Resource[MeshOPA]) -> str:
    return "is binding, so it closes the ports without HTTP" if is_binding(policy.labels) else _UNCHECKED


def _gaps(reader: Reader, policy: Resource[MeshOPA]) -> tuple[dict[ResourceKey, str], list[str]]:
    """The proxies without an agent, with what they do to requests; and the ports that are not checked."""
    item = item_of(policy)
    without_agent: dict[ResourceKey, str] = {}
    unchecked: list[str] = []
    for dataplane in reader.list("Dataplane", policy.mesh):
        proxy = proxy_in(reader, dataplane)
        # A proxyless workload denies all calls, which proxyless.py reports.
        if is_proxyless(dataplane.labels) or not consider(reader, item, proxy).selected:
            continue
        ports = dict(_ports(reader, dataplane, proxy))
        unchecked += [f"{dataplane.name}:{port}" for port, is_http in ports.items() if not is_http]
        unchecked += [] if ports else [dataplane.name]
        if any(ports.values()) and _lacks_agent(reader, dataplane):
            without_agent[dataplane.key] = _outcome(reader, proxy)
    return without_agent, unchecked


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
