"""Find where a MeshOPA cannot be enforced: at proxies without an OPA agent, and at ports without HTTP.

A MeshOPA that is not binding leaves TCP ports open, because one for the whole mesh would otherwise stop every database.
"""

from collections.abc import Iterator

from msgspec.structs import replace

from mesh.analysis.context import AnalysisContext
from mesh.analysis.diagnostic import Diagnostic, about, diagnostic
from mesh.analysis.registry import Category, Needs, analyzer, verbatim
from mesh.analysis.topology import Topology
from mesh.kinds.base import required
from mesh.kinds.policy_checks import top_kind
from mesh.kinds.policy_structs import REQUESTS
from mesh.kinds.security.meshopa import KIND, MeshOPA, sources_of
from mesh.policy.matching.proxy import Proxy, item_of, proxy_in
from mesh.policy.matching.targetref import consider, match_proxy
from mesh.policy.merging.single import single_rule
from mesh.proxies.insights import recorded_capabilities
from mesh.reader import Reader
from mesh.resource import ALLOW_UNENFORCED, Resource, ResourceKey, is_binding, is_proxyless
from mesh.wording import some_of

NAMED_MAX = 3
_UNCHECKED = "does not check traffic that is not HTTP to an inbound or a builtin gateway"


@analyzer("opa-secret-missing", inputs=[KIND.name], needs=Needs.VIEW, wording=verbatim)
def check_opa_secrets(policy: Resource[MeshOPA], context: AnalysisContext) -> Iterator[Diagnostic]:
    """Report a MeshOPA that refers to a Secret that does not exist."""
    for path, source in sources_of(policy.spec.default):
        name = source.secret_name
        if name and context.view.get("Secret", policy.mesh, name) is None:
            warning = f'{path}: the Secret "{name}" does not exist; all requests are denied until it does'
            yield about(policy, "opa-secret-missing", "lacks a Secret", warning)


@analyzer("opa-absent", inputs=[KIND.name], needs=Needs.VIEW, category=Category.NOTICE)
def check_selected_opa_agents(policy: Resource[MeshOPA], context: AnalysisContext) -> Iterator[Diagnostic]:
    """Name the proxies that a written MeshOPA selects, and that have no OPA."""
    without_agent, _ = context.shared(_shared_gaps, policy.key)
    for outcome in sorted(set(without_agent.values())):
        names = some_of([key.name for key in without_agent if without_agent[key] == outcome], NAMED_MAX)
        yield about(
            policy, "opa-absent", f"selects proxies without OPA, which {outcome} all requests: {names}"
        )


@analyzer("opa-without-http", inputs=[KIND.name], needs=Needs.VIEW)
def check_opa_ports(policy: Resource[MeshOPA], context: AnalysisContext) -> Iterator[Diagnostic]:
    """Report the ports that a MeshOPA leaves open, because they do not serve HTTP."""
    if ports := _unintended_gaps(policy, context):
        yield about(policy, "opa-without-http", f"{_UNCHECKED}: {some_of(ports, NAMED_MAX)}")


@analyzer("opa-without-http", inputs=[KIND.name], needs=Needs.VIEW, category=Category.ADVICE)
def check_accepted_opa_ports(policy: Resource[MeshOPA], context: AnalysisContext) -> Iterator[Diagnostic]:
    """Name the ports without HTTP that the author of a MeshOPA has chosen to close, or to leave open."""
    _, unchecked = context.shared(_shared_gaps, policy.key)
    if unchecked and not _unintended_gaps(policy, context):
        message = f"{_without_http(policy)}: {some_of(unchecked, NAMED_MAX)}"
        yield replace(about(policy, "opa-without-http", message), severity="info")


def proxies_without_opa(context: AnalysisContext, topology: Topology) -> Iterator[Diagnostic]:
    """Yield a diagnostic for each connected proxy that a MeshOPA selects, and that has no OPA."""
    messages = {}
    for policy in KIND.list(context.view):
        without_agent, _ = context.shared(_shared_gaps, policy.key)
        for key, outcome in without_agent.items():
            messages[key] = f"has no OPA for MeshOPA {policy.display_name}, and will {outcome} all requests"
    for key, message in messages.items():
        if (proxy := topology.proxies.get(key)) is not None:
            yield diagnostic("opa-absent", (*key, proxy.zone), message)


def _unintended_gaps(policy: Resource[MeshOPA], context: AnalysisContext) -> list[str]:
    # With one of these labels, the author has chosen what happens to other protocols.
    if is_binding(policy.labels) or policy.labels.get(ALLOW_UNENFORCED) == "true":
        return []
    _, unchecked = context.shared(_shared_gaps, policy.key)
    # A policy for the whole mesh also selects proxies that receive no traffic.
    return _with_port(unchecked) if top_kind(policy.spec.target_ref) == "Mesh" else unchecked


def _shared_gaps(context: AnalysisContext, key: ResourceKey) -> tuple[dict[ResourceKey, str], list[str]]:
    return _gaps(context.view, required(context.view.get(*key)))


def open_ports(reader: Reader, policy: Resource[MeshOPA]) -> str:
    """Describe the non-HTTP ports that a MeshOPA selects but leaves unprotected, or return "" if there are none.

    The text is meant to follow the policy's name: "does not check traffic that is not HTTP ...: db-1:5432".
    """
    ports = [] if is_binding(policy.labels) else _with_port(_gaps(reader, policy)[1])
    return f"{_UNCHECKED}: {some_of(ports, NAMED_MAX)}" if ports else ""


def _with_port(unchecked: list[str]) -> list[str]:
    return [name for name in unchecked if ":" in name]


def _without_http(policy: Resource[MeshOPA]) -> str:
    return "is binding, so it closes the ports without HTTP" if is_binding(policy.labels) else _UNCHECKED


def _gaps(reader: Reader, policy: Resource[MeshOPA]) -> tuple[dict[ResourceKey, str], list[str]]:
    """Find the selected proxies and ports at which a MeshOPA cannot be enforced.

    Returns:
        A mapping from each proxy without an OPA agent to its fallback for requests, "allow" or "deny".
        A list of the non-HTTP ports as "DATAPLANE:PORT". A proxy without any port is listed by its name alone.
    """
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
    """Yield the port of each gateway listener and inbound of a proxy, and whether it serves HTTP or gRPC."""
    gateway = reader.get(*proxy.gateway_meta.key) if proxy.gateway_meta is not None else None
    for listener in gateway.spec.conf.listeners if gateway is not None and gateway.spec.conf else ():
        yield listener.port, listener.protocol.startswith("HTTP")
    for inbound in dataplane.spec.networking.inbound if dataplane.spec.networking else ():
        yield inbound.port, inbound.app_protocol in REQUESTS


def _lacks_agent(reader: Reader, dataplane: Resource) -> bool:
    """Return whether a proxy is known to have no OPA agent: it is connected, and its runner has found none."""
    insight = reader.get("DataplaneInsight", dataplane.mesh, dataplane.name)
    if insight is None or not insight.spec.is_online or not insight.spec.metadata:
        return False
    return not recorded_capabilities(insight).has_opa_agent


def _outcome(reader: Reader, proxy: Proxy) -> str:
    rule = single_rule(KIND.name, match_proxy(reader, proxy, KIND.name).policies)
    auth = (rule.config.get("authConfig") if rule is not None else None) or {}
    return "allow" if auth.get("onAgentFailure") == "Allow" else "deny"
