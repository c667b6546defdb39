"""`raftmesh status`: the control plane, its zones and meshes, and what is broken, on one screen."""

from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence

import msgspec

from mesh.kinds.proxies.pods import readable_name
from mesh.registry import KINDS
from raftmesh.cli.command import command
from raftmesh.cli.common import Connection, connection_options
from raftmesh.cli.output import print_coloured, printable, show
from raftmesh.cli.parameters import output_option
from raftmesh.cli.tables import table
from raftmesh_api.cluster import GET_CLUSTER
from raftmesh_api.endpoint import Document
from raftmesh_api.problems import Diagnosis
from raftmesh_api.topology import GET_TOPOLOGY, MeshSummary, MeshTopology

PROBLEMS_SHOWN_MAX = 5


@command()
@output_option(wide="text")
@connection_options
def status(output: str, connection: Connection) -> int:
    """Summarize replicas, zones, meshes and problems.

    The exit status is 1 if the cluster has no quorum, or a problem is an error.
    """
    client = connection.client()
    cluster = client.request(GET_CLUSTER)
    topology = client.request(GET_TOPOLOGY)
    links, problems = topology.links, client.problems()
    members = [member for member in cluster.members if member.role != "removed"]
    summary = {
        "address": client.last_url,
        "leader": cluster.leader,
        "hasQuorum": cluster.has_quorum,
        "replicas": {"connected": sum(member.connected for member in members), "total": len(members)},
        "zoneLinks": {"connected": sum(link.connected for link in links), "total": len(links)},
        "meshes": mesh_summaries(topology),
        "problems": msgspec.to_builtins(problems),
    }
    if output != "text":
        show(output, summary)
    for line in _lines(summary, problems) if output == "text" else ():
        print_coloured(line)
    has_errors = any(problem.severity == "error" for problem in problems.items)
    return int(has_errors or not cluster.has_quorum)


def mesh_summaries(topology: MeshTopology) -> list[Document]:
    """Return the mTLS mode and the numbers of proxies, services and policies of each mesh."""
    services = Counter(service.mesh for service in topology.services)
    statuses: dict[str, list[str]] = defaultdict(list)
    for proxy in topology.proxies:
        statuses[proxy.mesh].append(proxy.status)
    return [_mesh(mesh, statuses[mesh.name], services[mesh.name]) for mesh in topology.meshes]


def _mesh(mesh: MeshSummary, proxy_statuses: Sequence[str], services: int) -> Document:
    connected = sum(status not in ("offline", "unknown") for status in proxy_statuses)
    unknown = proxy_statuses.count("unknown")
    mode = " (permissive)" if mesh.permissive else ""
    return {
        "name": mesh.name,
        "mtls": mesh.issuer + mode if mesh.issuer else "off",
        "proxies": {"connected": connected, "total": len(proxy_statuses)}
        | ({"unknown": unknown} if unknown else {}),
        "services": services,
        "policies": sum(
            count for kind, count in mesh.resources.items() if kind in KINDS and KINDS[kind].is_policy
        ),
    }


def _lines(summary: Document, problems: Diagnosis) -> Iterator[str]:
    leader = (
        f"the leader is {summary['leader']}" if summary["hasQuorum"] and summary["leader"] else "NO QUORUM"
    )
    yield f"Control plane:  {summary['address']}"
    yield f"Replicas:       {_connected(summary['replicas'])} connected; {leader}"
    if summary["zoneLinks"]["total"]:
        yield f"Zone links:     {_connected(summary['zoneLinks'])} connected"
    rows = [
        (
            mesh["name"],
            mesh["mtls"],
            _connected(mesh["proxies"]),
            str(mesh["services"]),
            str(mesh["policies"]),
        )
        for mesh in summary["meshes"]
    ]
    yield "\n" + table(("MESH", "mTLS", "PROXIES", "SERVICES", "POLICIES"), rows)
    for problem in problems.items[:PROBLEMS_SHOWN_MAX]:
        name = "/".join(part for part in (problem.mesh, readable_name(problem.name)) if part)
        severity = "silenced" if problem.silence else problem.severity
        yield printable(f"{severity}: {problem.type} {name}: {problem.message}")
    count = problems.total
    yield f"{count or 'No'} known problem{'s' * (count != 1)}; `raftmesh doctor` also checks the replicas"


def _connected(counts: Document) -> str:
    unknown = f" ({counts['unknown']} unknown)" if "unknown" in counts else ""
    return f"{counts['connected']}/{counts['total']}{unknown}"
