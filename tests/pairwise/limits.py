"""All rules of the matrix: here those that hold for every kind of policy, and in behaviours/rules.py the others.

A combination that works in Kuma should not be excluded. The doubtful rules were compared with the configuration that
Kuma 2.14.3 sends to a proxy, or with its source where an asterisk says so. At a builtin gateway:

- Load balancing for one service, as a producer writes it, applies in Kuma; hash policies only for a service by tag.
  Here both apply to HTTP routes, for every destination.
- Of the timeouts and retries for one service, Kuma applies only the timeouts of connections. Here those of requests
  are excluded, with a warning.
- Kuma adds the rules of a mesh-wide route for one service to the gateway's listeners. We exclude that on purpose,
  because a producer could publish a service.
- Kuma accepts a route to another mesh, but its cluster has no endpoints, and expects the identity and CA of the
  gateway's own mesh. Here it is excluded, with a warning.
- Kuma accepts a TCP listener with `crossMesh`, but does not terminate the callers' mTLS*. We reject it.
- gRPC retries, a TCP route on an HTTP listener, `idleTimeout` in `to` for a TCP listener, and MeshPassthrough have no
  effect in Kuma, and are excluded.

Elsewhere:

- `rules` for an external service apply at an egress that is a Dataplane, as in Kuma*.
- Both reject load balancing that names an external service, a section of an external service or of a policy for a
  whole proxy, rate limits for one destination, and routes, faults or rate limits in `to` that select a gateway as a
  Dataplane.
- At a sidecar, faults and rate limits in `to`, an HTTP route for a TCP port, labels for a service by tag, and gRPC
  retries for another mesh have no effect in Kuma, and are excluded.
- Kuma stores a producer's MeshAccessLog in other zones*. Our Global withholds it, because one zone must not receive
  the request logs of another.
"""

from chaos.harness.mesh import STRICT_MTLS
from raftmesh_base.json_types import Json
from tests.pairwise.behaviours import rules as of_kinds
from tests.pairwise.dimensions import By, Line, Loading, OtherZone, Policy, Proxy, Written
from tests.pairwise.dimensions import Destination as To
from tests.pairwise.dimensions import Identity as Id
from tests.pairwise.dimensions import Path as Via
from tests.pairwise.rules import Rule, but, fields, impossible, kinds, unsupported
from tests.pairwise.services import DOOR, NAME, SERVICE, ZONE, ZONE_PROXIES, resource
from tests.support.protocols.protocol import Protocol
from tests.support.zones.documents import IDENTITY

_KUMA = {each for each in OtherZone if each.is_kuma}
_ON_KUBERNETES = {each for each in OtherZone if each.is_on_kubernetes}
_TAKES_PART = but(OtherZone.RAFTMESH)  # that value also stands for a case without another zone
_INBOUND = fields("from", "rules") | kinds("MeshOPA")
_AT_EGRESSES = fields("rules") & kinds(
    "MeshAccessLog", "MeshFaultInjection", "MeshRateLimit", "MeshTimeout", "MeshTrafficPermission"
)
_NOT_BUILTIN = but(Via.BUILTIN_GATEWAY)
_MESH = {"type": "Mesh", "name": "example"}
_IDENTITY = resource("MeshIdentity", "example", "main", IDENTITY)
_FAR = {"kind": "MeshService", "labels": {NAME: "cart", ZONE: "west"}, "port": 80}


def _calling(**outbound: Json) -> Json:
    inbound = {"port": 80, "tags": {SERVICE: "web"}}
    networking = {"address": "192.0.2.1", "inbound": [inbound], "outbound": [{"port": 81, **outbound}]}
    labels = {"kuma.io/workload": "web"}
    return {"type": "Dataplane", "mesh": "example", "name": "web", "labels": labels, "networking": networking}


_PATHS = (
    impossible(
        "A service of the own zone, or a gateway of another mesh, is called without a zone proxy.",
        destination={To.MESH_SERVICE, To.OTHER_MESH},
        path=ZONE_PROXIES,
    ),
    impossible(
        "Another zone is only reached through its ingress.", destination={To.OTHER_ZONE}, path={Via.DIRECT}
    ),
    impossible(
        "An external service is reached through an egress.", destination={To.EXTERNAL}, path={Via.INGRESS}
    ),
    impossible(
        "Zone proxies that are Dataplanes only know services that are resources.",
        destination={To.TAG},
        path={Via.ZONE_DATAPLANES},
    ),
    impossible(
        "A route of a builtin gateway cannot refer to another mesh.",
        destination={To.OTHER_MESH},
        path={Via.BUILTIN_GATEWAY},
    ),
    impossible(
        "A cross-mesh listener accepts only HTTP.",
        destination={To.OTHER_MESH},
        protocol={each for each in Protocol if each.declared == "tcp"},
    ),
    impossible(
        "A builtin gateway has no outbounds, and no application whose traffic could be redirected.",
        path={Via.BUILTIN_GATEWAY},
        proxy={Proxy.DECLARED, Proxy.REDIRECTED},
    ),
    impossible(
        "Only a proxy whose traffic is redirected loads destinations on demand.",
        loading={Loading.ON_DEMAND},
        proxy=but(Proxy.REDIRECTED, Proxy.SELF_REGISTERED, Proxy.OWN_RUNNER),
    ),
    impossible(
        "Only a proxy whose traffic is redirected loads destinations on demand.",
        loading={Loading.ON_DEMAND},
        path={Via.BUILTIN_GATEWAY},
    ),
    impossible("No other zone takes part in a direct call.", path={Via.DIRECT}, other_zone=_TAKES_PART),
    impossible(
        "No other zone takes part in a call to these destinations.",
        destination={To.MESH_SERVICE, To.EXTERNAL, To.OTHER_MESH},
        other_zone=_TAKES_PART,
    ),
)

_IDENTITIES = (
    unsupported(
        "A ZoneEgress has a certificate of `Mesh.mtls`.",
        says="a ZoneEgress resource serves only meshes with Mesh.mtls",
        example=[_MESH | {"meshServices": {"mode": "Exclusive"}, "routing": {"zoneEgress": True}}],
        identity={Id.NONE, Id.MESH_IDENTITY},
        path={Via.EGRESS},
    ),
    impossible("Zone proxies route by the server name of TLS.", identity={Id.NONE}, path=ZONE_PROXIES),
    unsupported(
        "Another zone is only reached with mTLS.",
        says="other zones are reachable only with mTLS",
        example=[_MESH, _calling(backendRef=_FAR)],
        identity={Id.NONE},
        destination={To.OTHER_ZONE},
    ),
    impossible("Without certificates, no other zone is called.", identity={Id.NONE}, other_zone=_TAKES_PART),
    unsupported(
        "A gateway that names no calling mesh accepts only certificates of `Mesh.mtls`.",
        says="accepts only certificates of Mesh.mtls",
        example=[
            _MESH | {"mtls": STRICT_MTLS},
            _IDENTITY,
            _calling(tags={SERVICE: DOOR, "kuma.io/mesh": DOOR}),
        ],
        identity={Id.NONE, Id.MESH_IDENTITY, Id.MIGRATION},
        destination={To.OTHER_MESH},
    ),
    impossible(
        "A migration or rotation refuses to begin while the mesh has proxies in a zone of Kuma.",
        identity={Id.MIGRATION, Id.ROTATION},
        other_zone=_KUMA,
    ),
)

_SELECTORS = (
    impossible(
        "The mesh has no proxy in front of another mesh's gateway.",
        policy=_INBOUND,
        destination={To.OTHER_MESH},
    ),
    impossible(
        "In front of an external service, only an egress that is a Dataplane can be selected.",
        policy=_INBOUND,
        destination={To.EXTERNAL},
        path=but(Via.ZONE_DATAPLANES),
    ),
    impossible(
        "For incoming traffic, an egress takes only `rules` of logs, faults, rate limits, timeouts and permissions.",
        policy=_INBOUND - _AT_EGRESSES,
        destination={To.EXTERNAL},
    ),
    impossible("A policy for a whole proxy has no sections.", policy=fields("default"), by={By.SECTION}),
    impossible(
        "A service that is known by its tag has a name, but no labels and no sections.",
        policy=fields("to"),
        by=but(By.NAME),
        destination={To.TAG, To.OTHER_MESH},
        path=_NOT_BUILTIN,
    ),
    impossible(
        "An external service has no sections.",
        policy=fields("to"),
        by={By.SECTION},
        destination={To.EXTERNAL},
        path=_NOT_BUILTIN,
    ),
    impossible(
        "A name refers to a resource of the policy's origin, and Global has no Dataplanes.",
        policy=_INBOUND,
        by={By.NAME},
        written={Written.GLOBAL},
    ),
    impossible(
        "A name refers to a resource of the policy's origin, and Global has no Dataplanes.",
        policy=fields("default"),
        by={By.NAME},
        written={Written.GLOBAL},
        path=_NOT_BUILTIN,
    ),
    impossible(
        "A name refers to a resource of the policy's origin, and Global has no MeshServices.",
        policy=fields("to"),
        by={By.NAME},
        written={Written.GLOBAL},
        destination={To.MESH_SERVICE, To.OTHER_ZONE},
        path=_NOT_BUILTIN,
    ),
    impossible(
        "A name in a zone's policy refers to a resource of that zone or of Global.",
        policy=fields("to"),
        by={By.NAME},
        written={Written.ZONE},
        destination={To.OTHER_ZONE},
        path=_NOT_BUILTIN,
    ),
    impossible(
        "A producer policy is one with `to`.",
        written={Written.PRODUCER},
        policy=fields("from", "rules", "default"),
    ),
    impossible(
        "A producer policy is one for a MeshService of its zone.",
        written={Written.PRODUCER},
        destination=but(To.OTHER_ZONE),
    ),
    impossible(
        "Kuma has producer policies only on Kubernetes.",
        written={Written.PRODUCER},
        other_zone={OtherZone.KUMA},
    ),
)

_OF_KUMA = (
    impossible(
        "Kuma has zone proxies that are Dataplanes only with a MeshIdentity.",
        other_zone=_KUMA,
        path={Via.ZONE_DATAPLANES},
        identity=but(Id.MESH_IDENTITY),
    ),
    impossible(
        "With a MeshIdentity, Kuma has no services by tag.",
        other_zone=_KUMA,
        identity={Id.MESH_IDENTITY},
        destination={To.TAG},
    ),
    impossible(
        "With a MeshIdentity, Kuma ignores permissions with `from`.",
        other_zone=_KUMA,
        identity={Id.MESH_IDENTITY},
        policy={Policy("MeshTrafficPermission", "from")},
    ),
    impossible(
        "Kuma 3.0 has only zone proxies that are Dataplanes.",
        other_zone=_KUMA,
        line={Line.V3},
        path=but(Via.ZONE_DATAPLANES),
    ),
    impossible(
        "In Kuma 2.14, a policy that selects a service by labels is not a producer's.",
        other_zone=_ON_KUBERNETES,
        line={Line.V2},
        written={Written.PRODUCER},
        by={By.LABELS},
    ),
    impossible(
        "Kuma 3.0 does not select services by name.",
        other_zone=_ON_KUBERNETES,
        line={Line.V3},
        written={Written.PRODUCER},
        by={By.NAME},
    ),
    impossible("Kuma 3.0 has no `from`.", other_zone=_KUMA, line={Line.V3}, policy=fields("from")),
    impossible(
        "Kuma 3.0 does not select proxies by name.",
        other_zone=_KUMA,
        line={Line.V3},
        policy=_INBOUND,
        by={By.NAME},
    ),
)

RULES: tuple[Rule, ...] = (*_PATHS, *_IDENTITIES, *_SELECTORS, *_OF_KUMA, *of_kinds.RULES)
