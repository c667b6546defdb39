"""`raftmesh inspect`: the state of proxies, zones, meshes and services, and the policies that apply to them.

Tables as kumactl prints them; JSON and YAML are the API's responses. `inspect dataplane` shows the policies of
one proxy and `inspect <policy>` the proxies of one policy, by the rules that the configuration is made with.
"""

import os
import shutil
import sys
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any
from urllib.parse import quote

import click

from mesh.registry import KINDS, Kind
from raftmesh.cli.command import command
from raftmesh.cli.common import Connection, connection_options
from raftmesh.cli.errors import CommandError
from raftmesh.cli.inspection.attachments import HEADING, affected_text
from raftmesh.cli.inspection.inspect_tables import SPARE, TABLES, Row
from raftmesh.cli.inspection.outdated import OUTDATED, outdated_text
from raftmesh.cli.inspection.proxy_parts import ASPECTS, Part, is_about_a_part, part_text
from raftmesh.cli.kinds import kind_of
from raftmesh.cli.names import NAMESPACE, complete_names, label_of, mesh_option, stored_name
from raftmesh.cli.output import is_terminal, render
from raftmesh.cli.parameters import TABLE, at_option, flag, output_option, pass_flags
from raftmesh.cli.resources.columns import IS_UNKNOWN, Column, check_columns, check_state
from raftmesh.cli.resources.states import proxy_key, proxy_states, with_unknown_services
from raftmesh.cli.tables import age, fit_table, table
from raftmesh.client.client import Client, path_of
from raftmesh.client.errors import NotFound
from raftmesh_api.topology import GET_TOPOLOGY

type Document = Mapping[str, Any]
PROXY_TYPES = ("policies", "config", "config-dump", "stats", "clusters", "status", *ASPECTS)
_OF_ENVOY = ("config-dump", "stats", "clusters")

# WHAT -> the path of the API's list, relative to the mesh if it begins without a slash
_LISTS: Mapping[str, str] = {
    "dataplanes": "dataplanes/_overview",
    "zones": "/zones/_overview",
    "zone-ingresses": "/zoneingresses/_overview",
    "zoneingresses": "/zoneingresses/_overview",
    "zoneegresses": "/zoneegresses/_overview",
    "zone-egresses": "/zoneegresses/_overview",
    "meshes": "/mesh-insights",
    "services": "service-insights",
}
# WHAT -> the kind of proxy
_PROXIES: Mapping[str, str] = {
    "dataplane": "dataplane",
    "zoneingress": "zoneingress",
    "zone-ingress": "zoneingress",
    "zoneegress": "zoneegress",
    "zone-egress": "zoneegress",
}
_XDS_TYPES = ("cds", "eds", "lds", "rds", "total")
_COUNTERS = ("responsesSent", "responsesAcknowledged", "responsesRejected")


@dataclass(frozen=True)
class InspectFlags:
    """The flags of `raftmesh inspect` that filter a list or select a view of a proxy or policy."""

    tags: Sequence[str] = flag("--tag", multiple=True, metavar="K=V", help="dataplanes with this tag")
    gateway: bool = flag("--gateway", is_flag=True, help="dataplanes that are gateways")
    ingress: bool = flag("--ingress", is_flag=True, help="dataplanes that are ingresses (before Kuma 1.2)")
    new_api: bool = flag("--new-api", is_flag=True, help="with a policy: only the names of the proxies")
    offset: int = flag("--offset", default=0, help="with --new-api or --size: skip this many proxies")
    size: int = flag("--size", default=0, help="with a policy: only the names of at most this many proxies")
    aspect: str | None = flag(
        "--type",
        type=click.Choice(PROXY_TYPES),
        help="what to show of one proxy (default: policies; for an ingress or egress: config-dump)",
    )
    shadow: bool = flag("--shadow", is_flag=True, help="with --type=config: include policies in shadow mode")
    include: str = flag("--include", default="", help="with --type=config: diff")
    include_eds: bool = flag("--include-eds", is_flag=True, help="with --type=config-dump: include endpoints")


def inspectable() -> list[str]:
    """Return the values that WHAT accepts, sorted."""
    kinds = [kind.arg for kind in KINDS.values() if kind.is_policy or kind.name == "MeshGateway"]
    return sorted([*_LISTS, OUTDATED, *_PROXIES, *kinds])


def _complete_what(ctx: click.Context, param: click.Parameter, incomplete: str) -> list[str]:
    return [word for word in inspectable() if word.startswith(incomplete)]


@command()
@click.argument(
    "kind_name",
    metavar="WHAT",
    shell_complete=_complete_what,
    help="dataplanes, zones, zone-ingresses, zone-egresses, meshes, services, outdated-proxies (of all meshes); "
    "with a NAME: dataplane, meshgateway or a policy such as meshtimeout",
)
@click.argument("name", default="", shell_complete=complete_names(), help="the name of the resource")
@mesh_option()
@output_option((*TABLE, "wide", "name"), "name is for lists; wide has all columns, also on a terminal")
@pass_flags(InspectFlags)
@pass_flags(Part, "part")
@at_option
@connection_options
def inspect(
    kind_name: str,
    name: str,
    mesh: str,
    output: str,
    flags: InspectFlags,
    part: Part,
    at: str,
    connection: Connection,
) -> None:
    """Show the state of proxies, zones, meshes and services, and the policies that apply."""
    client = connection.client(at=at)
    if kind_name == OUTDATED:
        if name or flags.tags or flags.gateway or flags.ingress:
            raise CommandError(f"inspect {OUTDATED}: covers all proxies; omit NAME and the filters")
        sys.stdout.write(outdated_text(client, output))
        return
    if kind_name in _LISTS and not name:
        sys.stdout.write(_list(client, kind_name, mesh, flags, output))
        return
    if not name:
        raise CommandError(
            f"inspect {kind_name} needs a NAME; lists: {', '.join(sorted([*_LISTS, OUTDATED]))}"
        )
    if output == "name":
        raise CommandError("-o name: applies only to lists; omit NAME")
    output = "table" if output == "wide" else output
    kind = kind_of(_PROXIES.get(kind_name, kind_name))
    if kind_name in _PROXIES:
        aspect = _checked_aspect(kind, flags, at)
        name = stored_name(client, kind, mesh, name, suggest=True)
        if is_about_a_part(aspect, part):
            sys.stdout.write(part_text(client, path_of(kind, mesh, name), aspect, part, output))
        elif aspect == "status":
            insight = client.call("GET", path_of(KINDS[kind.has_insight], mesh, name)).body
            if output == "table":
                sys.stdout.write(status_text(insight, datetime.now(UTC)) + _checks_text(client, insight))
            else:
                sys.stdout.write(render(insight, output))
        else:
            sys.stdout.write(_proxy(client, path_of(kind, mesh, name), aspect, flags, output))
    elif kind.name == "MeshGateway" or kind.is_policy:
        sys.stdout.write(_affected(client, kind, mesh, name, flags, output))
    else:
        raise CommandError(f"WHAT: a {kind.name} cannot be inspected; use `raftmesh get {kind_name} {name}`")


# --- lists --------------------------------------------------------------------------------


def _list(client: Client, kind_name: str, mesh: str, flags: InspectFlags, output: str) -> str:
    path = _LISTS[kind_name]
    path = path if path.startswith("/") else f"/meshes/{mesh}/{path}"
    params = {"gateway": "true"} if flags.gateway else {}
    items = client.items(path + _tags(flags.tags), params)
    if kind_name == "services":
        items += _services_without_insight(client, mesh, {item["name"] for item in items})
    if flags.ingress:
        items = [item for item in items if _is_ingress(item)]
    if output == "name":
        return "".join(f"{item['name']}\n" for item in items)
    if output not in ("table", "wide"):
        return render({"total": len(items), "items": items, "next": None}, output)
    columns, rows = TABLES[path.strip("/").split("/")[-1 if kind_name in ("meshes", "services") else -2]]
    states = {}
    if kind_name == "services":
        items = with_unknown_services(client, items)
    elif kind_name not in ("meshes", "zones"):
        states = proxy_states(client, items)
        unknown = {key for key, state in states.items() if state.status == "unknown"}
        items = [item | {IS_UNKNOWN: proxy_key(item) in unknown} for item in items]
    return _table(columns, rows, items, check_columns(states), is_wide=output == "wide")


def _services_without_insight(client: Client, mesh: str, listed: set[str]) -> list[dict[str, Any]]:
    """Return the services that resources declare, in the form of the insights that only services by tags have."""
    try:
        topology = client.request(GET_TOPOLOGY)
    except NotFound:  # Kuma has no topology
        return []
    statuses = {"online": "online", "degraded": "partially_degraded", "unknown": "not_available"}
    insights = []
    for service in topology.services:
        if service.mesh != mesh or not service.type or service.name in listed:
            continue
        is_remote = service.zone not in ("", topology.zone)
        insight: dict[str, Any] = {
            "type": service.type,
            "mesh": mesh,
            "name": f"{service.name}@{service.zone}" if is_remote else service.name,
            "status": statuses.get(service.status, "offline"),
        }
        # A zone does not know the proxies of other zones, and an external service has none.
        if service.proxies or (service.role == "service" and not is_remote):
            insight["dataplanes"] = {"online": service.serving, "total": len(service.proxies)}
        insights.append(insight)
    return insights


def _is_ingress(overview: Document) -> bool:
    """Return whether a Dataplane is a legacy ingress, which the kind ZoneIngress replaced in Kuma 1.2."""
    return bool(((overview.get("dataplane") or {}).get("networking") or {}).get("ingress"))


def _table(
    columns: Sequence[str], row: Row, documents: Sequence[Document], added: Sequence[Column], *, is_wide: bool
) -> str:
    now = datetime.now(UTC)
    columns = [*columns, *(heading for heading, _ in added)]
    rows = [[*row(document, now), *(cell(document) for _, cell in added)] for document in documents]
    if is_wide or not (is_terminal(sys.stdout) or os.environ.get("COLUMNS")):
        return table(columns, rows)  # all columns, for scripts
    if is_terminal(sys.stdout) and any(namespaces := [label_of(item, NAMESPACE) for item in documents]):
        columns = [*columns, "NAMESPACE"]
        rows = [[*cells, namespace] for cells, namespace in zip(rows, namespaces, strict=True)]
    spare = [name for name in SPARE if name in columns]
    return fit_table(columns, rows, shutil.get_terminal_size().columns, spare)


def _tags(tags: Sequence[str]) -> str:
    """Return the query string for the --tag filters, with one parameter per tag. Raises CommandError."""
    parts = []
    for tag in tags:
        key, equals, value = tag.partition("=")
        if not key or not equals:
            raise CommandError(f"--tag {tag!r}: expected key=value")
        parts.append(f"tag={quote(key)}:{quote(value)}")
    return f"?{'&'.join(parts)}" if parts else ""


# --- one proxy ----------------------------------------------------------------------------


def _checked_aspect(kind: Kind, flags: InspectFlags, at: str) -> str:
    """Return --type or its default. Raises CommandError if the kind of proxy or another flag does not fit it."""
    of_zone = kind.name != "Dataplane"
    aspect = flags.aspect or ("config-dump" if of_zone else "policies")
    if of_zone and aspect not in (*_OF_ENVOY, "status"):
        supported = ", ".join((*_OF_ENVOY, "status"))
        raise CommandError(f"--type={aspect} needs a Dataplane; a {kind.name} supports {supported}")
    for name, allowed in (("shadow", "config"), ("include", "config"), ("include_eds", "config-dump")):
        if getattr(flags, name) and aspect != allowed:
            raise CommandError(f"flag '--{name.replace('_', '-')}' can be used only when '--type={allowed}'")
    if at and aspect in _OF_ENVOY:
        raise CommandError(f"--at cannot be used with --type={aspect}, which asks the running Envoy")
    return aspect


def _proxy(client: Client, base: str, aspect: str, flags: InspectFlags, output: str) -> str:
    if aspect == "policies":
        rules = client.call("GET", f"{base}/_rules").body
        return policies_text(rules) if output == "table" else render(rules, output)
    suffix = {"config": "_config", "config-dump": "xds"}.get(aspect, aspect)
    params = {"shadow": "true"} if flags.shadow else {}
    params |= {"include": flags.include} if flags.include else {}
    params |= {"include_eds": "true"} if flags.include_eds else {}
    body = client.call("GET", f"{base}/{suffix}", params=params).body
    return body if isinstance(body, str) else render(body, "json")


# --- what is affected ---------------------------------------------------------------------


def _affected(client: Client, kind: Kind, mesh: str, name: str, flags: InspectFlags, output: str) -> str:
    is_named_only = (flags.new_api or bool(flags.size)) and kind.is_policy
    if flags.offset and not is_named_only:
        print("Warning: --offset: has no effect without --new-api", file=sys.stderr)
    name = stored_name(client, kind, mesh, name, suggest=True)
    path = f"{path_of(kind, mesh, name)}/{'_resources/' if is_named_only else ''}dataplanes"
    paging = {"offset": flags.offset, "size": flags.size} if is_named_only else {}
    page = client.call("GET", path, params={name: str(value) for name, value in paging.items() if value}).body
    if output != "table":
        return render(page, output)
    if is_named_only:
        return HEADING + "".join(f"  {item['name']}\n" for item in page["items"])
    if kind.is_policy:
        return affected_text({"items": [*page["items"], *_affected_gateways(client, kind, mesh, name, page)]})
    return "".join(f"{item['dataplane']['name']}\n" for item in page["items"])


def _affected_gateways(client: Client, kind: Kind, mesh: str, name: str, page: Document) -> list[Document]:
    """Return entries for the builtin gateways that a policy affects, which Kuma's older format omits from its page."""
    if kind.name == "MeshTrafficPermission":
        return []  # it selects gateways, but has no effect there
    listed = {(item.get("dataplane") or {}).get("name") for item in page["items"]}
    try:
        selected = client.items(f"{path_of(kind, mesh, name)}/_resources/dataplanes")
    except NotFound:
        return []
    return [{"dataplane": dataplane} for dataplane in selected if dataplane["name"] not in listed]


def policies_text(rules: Document) -> str:
    """Return the policies of a proxy, by scope: the whole proxy, an inbound, or a destination."""
    scopes: dict[str, dict[str, list[str]]] = {}
    for rule in rules["rules"]:
        for scope, origins in _scopes(rule):
            names = scopes.setdefault(scope, {}).setdefault(rule["type"], [])
            names += [name for name in map(_origin_name, origins) if name not in names]
    return "\n".join(
        f"{scope}:\n"
        + "".join(f"  {kind}\n" + "".join(f"    {name}\n" for name in names) for kind, names in kinds.items())
        for scope, kinds in scopes.items()
    )


def _scopes(rule: Document) -> Iterator[tuple[str, Sequence[Document]]]:
    if proxy := rule.get("proxyRule"):
        yield "DATAPLANE", proxy["origin"]
    for field in ("inboundRules", "fromRules"):
        for inbound in rule.get(field) or ():
            service = (inbound["inbound"].get("tags") or {}).get("kuma.io/service", "")
            for entry in inbound["rules"]:
                yield f"INBOUND {inbound['inbound']['port']}({service})", entry["origin"]
    for entry in rule.get("toResourceRules") or ():
        meta, section = entry["resourceMeta"], entry.get("resourceSectionName") or ""
        yield f"OUTBOUND {meta['type']} {meta['name']}{':' if section else ''}{section}", entry["origin"]
    for entry in rule.get("toRules") or ():
        matchers = [f"{'!' if m['not'] else ''}{m['key']}={m['value']}" for m in entry["matchers"]]
        yield f"OUTBOUND {', '.join(matchers) or '*'}", entry["origin"]


def _origin_name(origin: Document) -> str:
    return str(origin.get("resourceMeta", origin)["name"])


def status_text(insight: Document, now: datetime) -> str:
    """Return the counters of a proxy's newest stream by xDS type, then each rejected resource with Envoy's message."""
    subscriptions = insight.get("subscriptions") or []
    if not subscriptions:
        return "never connected\n"
    newest: Document = subscriptions[-1]
    status: Document = newest.get("status") or {}
    rows = [
        [kind, *(str((status.get(kind) or {}).get(counter) or 0) for counter in _COUNTERS)]
        for kind in _XDS_TYPES
        if kind in status
    ]
    text = _stream_text(newest, status, now)
    if rows:
        text += "\n" + table(["TYPE", "SENT", "ACKNOWLEDGED", "REJECTED"], rows)
    return text + "".join(_rejections(status))


def _checks_text(client: Client, insight: Document) -> str:
    states = proxy_states(client, [insight] if insight["type"] == "DataplaneInsight" else [])
    rows = [(check.check, check_state(check)) for state in states.values() for check in state.checks]
    return "\n" + table(("CHECK", "STATE"), rows) if rows else ""


def _stream_text(newest: Document, status: Document, now: datetime) -> str:
    instance = newest.get("controlPlaneInstanceId") or "?"
    ended = newest.get("disconnectTime")
    state = f"disconnected {age(ended, now)} ago from" if ended else "connected to"
    written = status.get("lastUpdateTime") or ""
    counted = f"; counted {age(written, now)} ago" if written else ""
    return f"{state} {instance}, since {newest.get('connectTime') or '?'}{counted}\n"


def _rejections(status: Document) -> Iterator[str]:
    for rejection in status.get("rejections") or ():
        yield f"\nrejects {rejection['type'].rpartition('.')[2]} {rejection['name']} (version {rejection['version']})\n"
        yield f"  {rejection['message']}\n"
