"""An example of every analyzer is reported in every place that can know it."""

import json
import shutil
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from types import SimpleNamespace
from typing import Any, NamedTuple

import pytest

from chaos.builders import MTLS, TRANSPARENT, dataplane, mesh, mesh_service, mesh_timeout, policy, secret
from chaos.stored_resources import transaction_of, unvalidated
from cp.auth.users import ONLY_MESH
from cp.pki.encryption.inventory import Report
from cp.runtime.reconciliation.stalls import Stalls
from cp.runtime.settings.schema import Config
from cp.trail.keeper import Keeper
from cp.trail.segments import Beginning, Chunk, Contents
from kube.webhooks.resources import ResourceWebhooks
from kube.webhooks.reviews import Request
from mesh import records
from mesh.analysis.registry import Category, Needs, select
from mesh.analysis.runner import load_analyzers
from mesh.analysis.status import statuses
from mesh.documents.codec import decode
from mesh.documents.kubernetes import to_kubernetes
from mesh.kinds.security.rollout import RECORD
from mesh.proxies.external_access import STANDS_FOR
from mesh.quarantine.failures import record_of
from mesh.records import LAST_BACKUP, REPLICA_URLS
from mesh.records.kubernetes import SourceStatus
from mesh.records.links import LinkStatus
from mesh.records.tokens import IssuedToken
from mesh.records.values import GENERATORS, Failure, JoinTokenUses
from mesh.resource import PROXYLESS, Resource, ResourceKey
from observe.diagnosis import analyzers
from raftmesh.cli.resources.lint import lint_documents
from raftmesh_base.json_types import Json
from raftstore.port import Member, Status
from tests.support.cli.running import Cli
from tests.support.cp.auth import access
from tests.support.cp.worker import OPEN, Api, ApiFactory
from tests.support.identity.documents import identity, inline, permission, root, trust
from tests.support.kubernetes import derived
from tests.support.kubernetes.custom_resources import CONNECTED, GLOBAL
from tests.support.mesh.analysis.documents import NOON, insight, runner_insight
from tests.support.mesh.gateways import mesh_gateway
from tests.support.policies.binding import UNENFORCED, binding
from tests.support.xds.model.other_zones import ingress

type Fault = Callable[[Api, pytest.MonkeyPatch], None]


NAMED_INGRESS = decode(
    {
        "type": "ZoneIngress",
        "name": "ingress-1",
        "networking": {
            "address": "10.0.0.1",
            "port": 10001,
            "advertisedAddress": "ingress.invalid",
            "advertisedPort": 10001,
        },
    }
)


def skip_first_lookup(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("observe.diagnosis.analyzers.zones.LOOKUP_S_MAX", -1)


class Example(NamedTuple):
    """A state in which an analyzer has something to report.

    Attributes:
        text: A part of the diagnostic's text.
        written: The faulty document, for an analyzer of resources.
        stored: The resources that exist before. The mesh `default` is added unless it is among them.
        environ: The control plane's settings.
        fault: Injects a fault of the machine or the process, which no resource can cause.
    """

    code: str
    text: str
    written: Json | None = None
    stored: Sequence[Json | Resource] = ()
    environ: Mapping[str, str] = {}
    fault: Fault | None = None


def to_all(kind: str, name: str = "p", **default: object) -> Json:
    return policy(kind, name, to=[{"targetRef": {"kind": "Mesh"}, "default": default}])


def to_service(kind: str, service: str, **entry: object) -> Json:
    return policy(kind, "p", to=[{"targetRef": {"kind": "MeshService", "name": service}, **entry}])


def selecting(labels: Json) -> Json:
    target = {"kind": "Dataplane", "labels": labels}
    return policy("MeshTimeout", "p", targetRef=target, to=mesh_timeout("p")["spec"]["to"])


def caller(**outbound: object) -> Json:
    return dataplane("web", protocol="http", networking={"outbound": [{"port": 1000, **outbound}]})


def external(name: str = "bank", **labels: str) -> Json:
    match = {"type": "HostnameGenerator", "port": 80, "protocol": "http"}
    endpoints = [{"address": "192.0.2.1", "port": 80}]
    return policy("MeshExternalService", name, match=match, endpoints=endpoints) | {"labels": labels}


def tls(mode: str) -> Json:
    return policy("MeshTLS", "p", rules=[{"default": {"mode": mode}}])


def opa(**rego: str) -> Json:
    return policy("MeshOPA", "p", default={"appendPolicies": [{"rego": rego}]})


def with_members(*members: Member) -> Fault:
    return with_status(members=members)


def with_status(**fields: Any) -> Fault:
    def inject(api: Api, patch: pytest.MonkeyPatch) -> None:
        original = api.store.status

        async def status() -> Status:
            return replace(await original(), **fields)

        patch.setattr(api.store, "status", status)

    return inject


def pretend_kubernetes(api: Api, patch: pytest.MonkeyPatch) -> None:
    """With this setting from the start, the worker would need an API server."""
    patch.setattr(Config, "on_kubernetes", True)


def fill_disk(api: Api, patch: pytest.MonkeyPatch) -> None:
    patch.setattr(shutil, "disk_usage", lambda path: SimpleNamespace(total=1 << 40, free=0))


def skew_clock(api: Api, patch: pytest.MonkeyPatch) -> None:
    patch.setattr(api.worker.live.clock, "offset_s", lambda: 600)


def stall_controller(api: Api, patch: pytest.MonkeyPatch) -> None:
    patch.setattr(api.worker.services.get(Stalls), "stalled_controllers", lambda: "generators")


def fill_history(api: Api, patch: pytest.MonkeyPatch) -> None:
    async def contents() -> Contents:
        return Contents([Chunk("1", "2", 0, 0, 1, 120 << 20, 1)], [], Beginning(), False)

    async def nothing() -> None:
        pass

    patch.setattr(api.worker.services.get(Keeper), "maintain", nothing)
    patch.setattr(api.worker.trail, "contents", contents)


def lose_master_key(api: Api, patch: pytest.MonkeyPatch) -> None:
    patch.setattr(
        api.worker.context.store.inventory, "report", lambda member: Report(problem="the key file is missing")
    )


NOW_S = int(time.time())
SECURE = mesh(mtls=MTLS)
EXCLUSIVE = mesh(meshServices={"mode": "Exclusive"})
WEB = caller(tags={"kuma.io/service": "web"})
DATABASE = dataplane("db")
WEB_ID = {"type": "Exact", "value": "spiffe://default/web"}
CONNECTED_WEB = [WEB, insight("web") | {"metadata": {"features": []}}]
UNREACHABLE_WEB = [WEB, insight("web", disconnectTime=NOON, silent=True)]
WEST = {"kuma.io/origin": "zone", "kuma.io/zone": "west"}
FROM_GLOBAL = {"kuma.io/origin": "global", "kuma.io/zone": "default", "kuma.io/display-name": "bank"}
IN_SYSTEM = {"k8s.kuma.io/namespace": "kuma-system"}
ZONE = {"type": "Zone", "name": "west"}
OPA = opa(inlineString="package p\nallow := true")
LOG = to_all("MeshAccessLog", backends=[{"type": "File", "file": {"path": "/srv/access.log"}}])
LOOKAHEAD = {"path": {"type": "RegularExpression", "value": "/a(?!b)"}}
ROUTE = to_service("MeshHTTPRoute", "web", rules=[{"matches": [LOOKAHEAD], "default": {}}])
PROMETHEUS = {"port": 5670, "path": "/metrics", "tls": {"mode": "ActiveMTLSBackend"}}
PROBED = {
    "port": 80,
    "tags": {"kuma.io/service": "web"},
    "serviceProbe": {"tcp": {}},
    "health": {"ready": True},
}
RATE_LIMIT = {
    "http": {"requestRate": {"num": 1, "interval": "1s"}},
    "backend": {"rateLimitService": {"url": "http://127.0.0.1:1"}},
}
CLUSTER_PATCH = {"cluster": {"operation": "Patch", "value": "conectTimeout: 1s"}}
ALLOW_WEB = permission("spiffe://default/web")
DOMAINS = [{"type": "Domain", "value": f"h{n}.test", "port": 443, "protocol": "tls"} for n in range(1001)]
VAULT = {"enabledBackend": "v", "backends": [{"name": "v", "type": "vault", "conf": {}}]}
OLD_SCRAPER_TOKEN = IssuedToken(
    "t", "user", 1, 2, name="p", claims={"Groups": ["mesh-system:role:prometheus"]}
)
COPIED_TOKEN = IssuedToken(
    "t", "dataplane", NOW_S, NOW_S + 86_400, mesh="default", name="web", renewed_twice_s=NOW_S
)
NAMED_PORT = derived.service(ports=[{"name": "http", "port": 80, "targetPort": 8080}])
PODS = derived.zone_of([derived.namespace(), derived.pod(), NAMED_PORT], [mesh()]).view.list("Dataplane")

EXAMPLES = {
    # Documents.
    "check_patterns": Example(
        "invalid-regex", "invalid regular expression", stored=[WEB, unvalidated(ROUTE)]
    ),
    "check_deprecations": Example(
        "deprecated",
        "'from' field is deprecated",
        policy("MeshTimeout", "p", from_=mesh_timeout("p")["spec"]["to"]),
    ),
    "check_removed_forms": Example(
        "deprecated",
        "Kuma 3.0 does not have",
        mesh(compatibility="3.0", routing={"zoneEgress": False, "localityAwareLoadBalancing": True}),
    ),
    "check_role_rules": Example(
        "ineffective-role", "unknown kind", access.role("r", {"types": ["Nothing"], "access": ["CREATE"]})
    ),
    "check_access_type": Example(
        "ineffective-role",
        "access.type is static",
        access.role("r", {"access": ["CREATE"]}),
        environ={"RAFTMESH_ACCESS_TYPE": "static"},
    ),
    "check_ignored_fields": Example(
        "ignored-field", "skipValidation: has no effect", mesh(mtls={"skipValidation": True})
    ),
    "check_policy_entries": Example(
        "ignored-field",
        "the policy has no effect",
        policy("MeshFaultInjection", "p", targetRef={"kind": "Mesh"}),
    ),
    "check_metrics_tls": Example(
        "ignored-field",
        "served without TLS",
        policy("MeshMetric", "p", default={"backends": [{"type": "Prometheus", "prometheus": PROMETHEUS}]}),
    ),
    "check_inbound_states": Example(
        "ignored-field", "determined by its serviceProbe", dataplane("web", networking={"inbound": [PROBED]})
    ),
    "check_patch_fields": Example(
        "ignored-field",
        "conectTimeout",
        stored=[policy("MeshProxyPatch", "p", default={"appendModifications": [CLUSTER_PATCH]})],
    ),
    "check_log_paths": Example("log-not-written", "is only written by", LOG),
    "check_identity_templates": Example(
        "invalid-identity-template", "cannot be rendered", identity(spiffeID={"path": "/{{ .Nothing }}"})
    ),
    "check_changed_spiffe_ids": Example(
        "identity-change",
        "know the new IDs",
        identity(spiffeID={"path": "/new"}),
        [identity(), identity("main.kuma-system")],
    ),
    "check_trust_bundles": Example(
        "invalid-trust-bundle",
        "is not a certificate",
        trust("a.test", b"-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"),
    ),
    # Related resources.
    "check_label_selectors": Example("selects-by-tag", "not a label", selecting({"kuma.io/service": "web"})),
    "check_enforcement": Example("policy-without-mtls", "its mesh has no mTLS", tls("Strict")),
    "check_tcp_authorization": Example(
        "late-authorization",
        "the TCP ports of db",
        policy("MeshTrafficPermission", "p", rules=[{"default": {"deny": [{"spiffeID": WEB_ID}]}}]),
        [mesh(mtls=MTLS), DATABASE, insight("db") | {"metadata": {"features": []}}],
    ),
    "check_protocols": Example(
        "other-protocol",
        "has the protocol tcp",
        to_service("MeshRetry", "db", default={"http": {"numRetries": 1}}),
        [DATABASE],
    ),
    "check_outbound_certificates": Example(
        "outbound-without-mtls",
        "the gateway of another mesh",
        caller(tags={"kuma.io/service": "edge", "kuma.io/mesh": "other"}),
    ),
    "check_service_tag": Example(
        "service-tag-taken", "their callers now reach", external(**{STANDS_FOR: "db"}), [DATABASE]
    ),
    "check_external_service_names": Example(
        "duplicate-external-service",
        "cannot tell apart",
        external(),
        [decode(external("bank-1", **FROM_GLOBAL)), decode(external("bank-2", **FROM_GLOBAL, **IN_SYSTEM))],
    ),
    "check_subsets": Example(
        "subset-between-zones",
        "know only those subsets",
        caller(tags={"kuma.io/service": "db", "version": "1"}),
        environ=CONNECTED,
    ),
    "check_shared_identities": Example(
        "identities-not-shared", "set it to Everywhere", identity(), environ=GLOBAL
    ),
    "check_assigned_zone": Example(
        "assigned-zone-unreachable",
        "a ZoneEgress in that zone",
        external(**{"kuma.io/zone": "west"}),
        [decode(WEB | {"labels": WEST})],
        GLOBAL,
    ),
    "check_failover": Example(
        "failover-broken",
        "has no port 80 there",
        policy(
            "MeshMultiZoneService",
            "db",
            selector={"meshService": {"matchLabels": WEST}},
            ports=[{"port": 80}],
        ),
        [decode(mesh_service("db", 81) | {"labels": WEST})],
        GLOBAL,
    ),
    "check_kuma_zones": Example(
        "not-for-kuma-zones",
        "Kuma has no MeshOPA",
        OPA,
        [
            ZONE,
            records.LINK_STATUS.resource(LinkStatus("west", protocol="kds", peer_version="2.14.3"), "west"),
        ],
        GLOBAL,
    ),
    "check_lost_identities": Example(
        "no-identity", "plain text for web", identity(only="db"), [tls("Permissive"), WEB]
    ),
    "check_binding_side_effects": Example(
        "binding-side-effect", "is overruled", binding(tls("Strict")), [SECURE, tls("Permissive")]
    ),
    # The whole view.
    "check_denied_traffic": Example("traffic-denied", "no MeshTrafficPermission", SECURE, [WEB]),
    "check_calling_meshes": Example(
        "no-calling-mesh",
        "which no mesh may call",
        mesh_gateway("default", "edge", [{"port": 8080, "protocol": "HTTP", "crossMesh": True}]),
        [identity()],
    ),
    "check_zone_egress": Example(
        "egress-bypassed", "pass none", mesh(meshServices={"mode": "Exclusive"}, routing={"zoneEgress": True})
    ),
    "check_egress": Example("no-egress", "start an egress", external(), [SECURE]),
    "check_identity_beside_mtls": Example("identity-change", "change to this identity", identity(), [SECURE]),
    "check_rate_limit_service": Example(
        "rate-limits-outdated",
        "install rate-limits",
        policy("MeshGlobalRateLimit", "p", rules=[{"default": RATE_LIMIT}]),
    ),
    "check_rate_limit_shares": Example(
        "rate-limit-share-small",
        "6 requests per 1s among 4 instances",
        policy(
            "MeshGlobalRateLimit",
            "p",
            rules=[{"default": {"http": {"requestRate": {"num": 6, "interval": "1s"}}}}],
        ),
        [
            dataplane(f"api-{n}", service="api", address=f"10.0.0.{n}", tags={"kuma.io/protocol": "http"})
            for n in range(1, 5)
        ],
    ),
    "check_server_first_ports": Example(
        "wrong-protocol", "port 3306 as HTTP", dataplane("db", 3306, protocol="http")
    ),
    "check_collector_inbounds": Example(
        "collector-needs-mtls",
        "port 9411 of 192.168.0.1",
        policy(
            "MeshTrace",
            "p",
            default={"backends": [{"type": "Zipkin", "zipkin": {"url": "http://192.168.0.1:9411/spans"}}]},
        ),
        [mesh(mtls=MTLS), dataplane("zipkin", 9411)],
    ),
    "check_collector_env": Example(
        "ignored-field",
        "use grpc",
        {
            "type": "MeshOpenTelemetryBackend",
            "mesh": "default",
            "name": "p",
            "spec": {"protocol": "http", "env": {"mode": "Required"}},
        },
    ),
    "check_opa_secrets": Example("opa-secret-missing", "denied until it does", opa(secret="rego")),
    "check_selected_opa_agents": Example("opa-absent", "selects proxies without OPA", OPA, CONNECTED_WEB),
    "check_opa_ports": Example("opa-without-http", "db:80", OPA, [DATABASE]),
    "check_accepted_opa_ports": Example(
        "opa-without-http", "db:80", OPA | {"labels": UNENFORCED}, [DATABASE]
    ),
    "check_proxyless_workload": Example(
        "proxyless-unsupported",
        "instead of grpc",
        dataplane("web", labels={PROXYLESS: "true"}),
        [mesh(labels={PROXYLESS: "true"})],
    ),
    "check_service_references": Example(
        "reachable-services-ignored",
        "cannot reach its reachableServices",
        dataplane("web", networking={"transparentProxying": {"reachableServices": ["db"]}}),
        [EXCLUSIVE],
    ),
    "check_service_ports": Example(
        "invalid-service-name", "not a DNS label", dataplane("web", service="a_b"), [EXCLUSIVE]
    ),
    # Policy matching.
    "check_selection": Example("selects-no-proxy", "selects no proxy", selecting({"app": "none"}), [WEB]),
    "check_references": Example(
        "unresolved-reference",
        "did you mean web",
        to_service("MeshTimeout", "wbe", default={"connectionTimeout": "1s"}),
        [WEB],
    ),
    "check_overrides": Example(
        "policy-overridden", "it is overridden by", mesh_timeout("b", "1s"), [WEB, mesh_timeout("a")]
    ),
    "check_inherited_hazards": Example(
        "repeats-requests", "even a POST", to_all("MeshRetry", http={"numRetries": 1}), [WEB]
    ),
    "check_chosen_hazards": Example(
        "repeats-requests", "after 5xx", to_all("MeshRetry", http={"retryOn": ["5xx"]}), [WEB]
    ),
    "check_binding_conflicts": Example(
        "limited-by-binding",
        "would weaken",
        tls("Permissive"),
        [
            SECURE,
            WEB,
            DATABASE,
            binding(
                policy("MeshTLS", "p", targetRef={"kind": "Dataplane", "name": "db"}, **tls("Strict")["spec"])
            ),
        ],
    ),
    "check_binding_limits": Example(
        "limited-by-binding", "allows only the clients", ALLOW_WEB, [SECURE, WEB, binding(ALLOW_WEB)]
    ),
    "check_proxyless_policies": Example(
        "proxyless-ignored",
        "the proxyless workload web",
        LOG,
        [dataplane("web", protocol="grpc", labels={PROXYLESS: "true"})],
    ),
    # The state of a cluster.
    "check_quarantine": Example(
        "derivation-failed",
        "planted",
        stored=[
            record_of(Failure(ResourceKey("MeshService", "default", "web"), "planted", reporter=GENERATORS))
        ],
    ),
    "check_validity": Example(
        "invalid-resource",
        "zipkin",
        stored=[unvalidated(policy("MeshTrace", "p", default={"backends": [{"type": "Zipkin"}]}))],
    ),
    "check_dataplane_validity": Example(
        "invalid-resource", "networking.inbound[0].port", stored=[unvalidated(dataplane("web", 0))]
    ),
    "check_tcp_ports": Example("port-names-ignored", "kubectl patch service web", stored=PODS),
    "check_pod_identities": Example(
        "identity-follows-services",
        "--from main",
        stored=[*PODS, identity(spiffeID={"path": "/service/{{ .Service }}"})],
    ),
    "check_controllers": Example("controllers-stalled", "generators", fault=stall_controller),
    "check_keys": Example("keys", "cluster rotate-keys", stored=[REPLICA_URLS.resource({}, "cp-9")]),
    "check_rollouts": Example(
        "rollout-paused",
        "has a paused rollout",
        stored=[secret(RECORD, b'{"command": "rotate-ca", "old": {}, "new": {}}')],
    ),
    "check_proxies": Example("no-healthy-endpoint", "0 of 1 proxies", stored=[WEB]),
    # The list of problems folds this diagnostic into that of the service.
    "check_held_removals": Example("no-healthy-endpoint", "removal is held", stored=UNREACHABLE_WEB),
    "check_proxy_identities": Example(
        "no-identity", "has no identity", stored=[identity(only="db"), *CONNECTED_WEB]
    ),
    "check_opa_agents": Example("opa-absent", "has no OPA", stored=[OPA, *CONNECTED_WEB]),
    "check_log_files": Example("log-not-written", "may not write", stored=[LOG, *CONNECTED_WEB]),
    "check_proxy_admission": Example(
        "join-token-ending",
        "1 of 10 uses left",
        stored=[records.JOIN_TOKEN_USES.resource(JoinTokenUses(NOW_S + 86_400, 9, 10, "default"), "t")],
    ),
    "check_written_certificates": Example(
        "invalid-certificate",
        "has a certificate that expired",
        trust("old", root(age_s=3 * 86_400).certificate),
    ),
    "check_profile_name": Example(
        "unused-profile",
        "until there is a service named 'bakend",
        {"type": "MeshServiceProfile", "mesh": "default", "name": "bakend", "spec": {"errorPercentage": 2}},
    ),
    "check_expirations": Example(
        "authority-expiring", "has a CA that expires", stored=[identity(bundled=inline(root()))]
    ),
    "check_kubernetes": Example(
        "kubernetes-object-refused",
        "3 more objects",
        stored=[records.KUBERNETES_STATUS.resource(SourceStatus(refused_count=3))],
        fault=pretend_kubernetes,
    ),
    "check_replica_placement": Example(
        "replicas-not-spread",
        "in the node a",
        stored=[records.REPLICA_MAJORITY.resource("node a")],
        fault=pretend_kubernetes,
    ),
    "check_plaintext": Example(
        "plaintext-mesh",
        "has no mTLS",
        stored=[mesh(labels={"raftmesh.io/initial-identity": "zone"}), WEB],
        environ={"KUMA_DEFAULTS_MTLS": "true", "RAFTMESH_DEFAULTS_SKIP_MESH_CREATION": "false"},
    ),
    "check_implicit_timeout": Example(
        "cuts-streams", "because no MeshTimeout", stored=[WEB, mesh_service("web")]
    ),
    "check_outlier_detection": Example("no-outlier-detection", "keep using a failing or slow instance"),
    "check_loading": Example(
        "loads-all",
        "all 110 destinations",
        stored=[
            EXCLUSIVE,
            dataplane("web", networking=TRANSPARENT),
            mesh_service("db", ports=[{"port": port} for port in range(1, 111)]),
        ],
    ),
    "check_zone_trust": Example(
        "zone-not-trusted",
        "whose CA is not trusted",
        stored=[
            trust("east.test", root().certificate),
            mesh_service("db", identities=[{"type": "SpiffeID", "value": "spiffe://west.test/db"}])
            | {"labels": WEST},
        ],
    ),
    "check_ingress_addresses": Example(
        "ingress-address-conflict",
        "--advertise",
        stored=[decode(ingress(zone, zone=zone)) for zone in ("east", "west")],
    ),
    "check_ingress_names": Example(
        "ingress-name-unresolved",
        "ingress.invalid, which does not resolve",
        stored=[NAMED_INGRESS],
        fault=skip_first_lookup,
    ),
    "check_zone_links": Example(
        "zone-disconnected", "is not connected to Global", stored=[ZONE], environ=GLOBAL
    ),
    # One replica. It would not start with invalid settings, so that check passes.
    "check_settings": Example("settings", "all settings are valid"),
    "check_certificate_files": Example(
        "certificates", "cannot read", environ={"RAFTMESH_RAFT_TLS_DIR": "/nonexistent"}
    ),
    "check_open_access": Example("open access", "openToNetwork", environ=OPEN),
    "check_loopback_admin": Example("localhost", "localhostIsAdmin is true"),
    "check_disk_space": Example("disk", "free up space", fault=fill_disk),
    "check_disk_speed": Example("disk", "a sync takes 600 ms", fault=with_status(sync_s=0.6)),
    "check_backup": Example("backup", "days ago; run", stored=[LAST_BACKUP.resource(1)]),
    "check_quorum": Example(
        "replicas", "cannot reach b", fault=with_members(Member("b", "", "follower", False))
    ),
    "check_members": Example(
        "members",
        "2 voters tolerate",
        fault=with_members(*(Member(name, "", "follower", True) for name in "ab")),
    ),
    "check_upgrade": Example("upgrade", "is not finished", stored=[records.CLUSTER_VERSION.resource(2)]),
    "check_proxy_releases": Example(
        "upgrade", "the runner of web is newer", stored=[WEB, runner_insight("web", "99.0.0")]
    ),
    "check_zone_releases": Example(
        "upgrade",
        "zone west runs raftmesh 0.5.0",
        stored=[
            records.LINK_STATUS.resource(LinkStatus("west", protocol="events", peer_version="0.5.0"), "west")
        ],
        environ=GLOBAL,
    ),
    "check_clock": Example("clock", "600 s ahead", fault=skew_clock),
    "check_security_profile": Example("profile", "unsafe defaults"),
    "check_held_proxies": Example(
        "held changes",
        "are held for web",
        stored=[WEB, insight("web", status={"lastUpdateTime": NOON, "held": {"count": 1}})],
    ),
    "check_mtls_switch": Example(
        "mTLS", "waits for web", stored=[SECURE, *UNREACHABLE_WEB, records.MTLS_STEP.resource(1, "default")]
    ),
    "check_external_cas": Example("authorities", "vault", stored=[unvalidated(mesh(mtls=VAULT))]),
    "check_history_size": Example("history", "Raise history.maxSizeMib", fault=fill_history),
    "check_encryption": Example("encryption", "the key file is missing", fault=lose_master_key),
    "check_sizes": Example(
        "sizes",
        "has 1001 items",
        stored=[unvalidated(policy("MeshPassthrough", "p", default={"appendMatch": DOMAINS}))],
    ),
    "check_copied_tokens": Example(
        "tokens", "renewed twice", stored=[records.ISSUED_TOKEN.resource(COPIED_TOKEN, "t")]
    ),
    "check_prometheus_tokens": Example(
        "tokens", "give Prometheus another", stored=[records.ISSUED_TOKEN.resource(OLD_SCRAPER_TOKEN, "t")]
    ),
    "check_zone_operation": Example(
        "zones", "auth.type is none", environ=GLOBAL | {"RAFTMESH_MULTIZONE_GLOBAL_KDS_AUTH_TYPE": "none"}
    ),
}
# No worker has loaded the extension yet.
load_analyzers(analyzers)
ANALYZERS = {analyzer.name: analyzer for analyzer in select(*Needs)}


def test_every_analyzer_has_an_example() -> None:
    assert ANALYZERS.keys() == EXAMPLES.keys()


async def test_a_stored_invalid_regular_expression_is_reported(make_api: ApiFactory, cli: Cli) -> None:
    example = EXAMPLES["check_patterns"]
    places = await places_that_report(example, await start(make_api, example), cli)
    assert places == {"statuses", "problems", "doctor"}


@pytest.mark.slow
@pytest.mark.parametrize("name", EXAMPLES)
async def test_each_analyzer_finding_appears_in_all_expected_outputs(
    name: str, make_api: ApiFactory, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    example = EXAMPLES[name]
    api = await start(make_api, example)
    if example.fault:
        example.fault(api, monkeypatch)
    assert await places_that_report(example, api, cli) == expected_places(name)


async def test_findings_are_limited_to_the_meshes_that_the_user_may_read(make_api: ApiFactory) -> None:
    api = await make_api(**access.SETTINGS)
    await access.until_there(api, "GlobalSecret", "user-token-signing-key-1")
    meshes = [mesh(name, mtls={"skipValidation": True}) for name in ("own", "other")]
    await access.apply(
        api,
        *meshes,
        access.role("r", {"types": ["Nothing"], "access": ["CREATE"]}),
    )
    await copy_from_kuma(api, ROUTE | {"mesh": "other"})
    reader = await access.user(api, "reader", ONLY_MESH + "own")
    for headers, visible in (({}, {"own", "other", ""}), (reader, {"own"})):
        items = (await api.get("/problems?advice=true", headers=headers)).json["items"]
        assert {item["mesh"] for item in items} == visible


async def test_fixing_a_resource_removes_its_finding_from_the_problem_list(api: Api) -> None:
    """The diagnostics of documents are cached."""
    await access.apply(api, mesh())
    await copy_from_kuma(api, ROUTE)
    assert "invalid-regex" in (await api.get("/problems")).text
    await access.apply(api, json.loads(json.dumps(ROUTE).replace("?!", "")))
    assert "invalid-regex" not in (await api.get("/problems")).text


async def copy_from_kuma(api: Api, document: Json) -> None:
    operation = {"op": "put", "resource": document, "lenient": True}
    assert (await api.call("POST", "/transactions", {"operations": [operation]})).status == 200


def expected_places(name: str) -> set[str]:
    analyzer = ANALYZERS[name]
    example = EXAMPLES[name]
    if analyzer.needs >= Needs.HOST:
        return {"checks", "doctor"}
    places = set()
    if example.written is not None:
        places |= {"plan", "write"}
        if analyzer.needs <= Needs.RELATED and fits_in_files(example):
            places.add("lint")
        if is_custom_resource(example):
            places.add("webhook")
        if analyzer.category is not Category.NOTICE and example.written["type"] in statuses.KINDS:
            places.add("statuses")
    elif analyzer.needs == Needs.DOCUMENT:  # a write is rejected, but a stored policy may have the fault
        places.add("statuses")
    if analyzer.category is not Category.NOTICE:
        places.add("doctor")
    if analyzer.category is Category.PROBLEM:
        places.add("problems")
    return places


def fits_in_files(example: Example) -> bool:
    """Return whether `lint` can be given the whole state. Copies from other clusters and records are not files.

    Neither is the former version of the written resource: files must not declare a resource twice.
    """
    documents = [stored for stored in example.stored if isinstance(stored, dict)]
    keys = [decode(document).key for document in documents]
    is_update = example.written is not None and decode(example.written).key in keys
    return len(documents) == len(example.stored) and not is_update


def is_custom_resource(example: Example) -> bool:
    """Return whether users can write the example on Kubernetes, where Dataplanes are generated from pods."""
    return example.written is not None and example.written["type"] != "Dataplane"


async def start(make_api: ApiFactory, example: Example) -> Api:
    api = await make_api(**example.environ)
    for batch in filter(None, ([mesh()], example.stored)):
        outcome = await api.store.submit(transaction_of(*batch))
    await api.worker.live.wait_for(outcome.index, 30)
    return api


async def places_that_report(example: Example, api: Api, cli: Cli) -> set[str]:
    warnings = await write_everywhere(example, example.written, api) if example.written else {}
    places = {place for place, texts in warnings.items() if any(example.text in text for text in texts)}
    all_statuses = (await api.get("/statuses")).json["items"]
    lists = {
        "statuses": [finding for status in all_statuses for finding in status["findings"]],
        "problems": (await api.get("/problems")).json["items"],
        "checks": (await api.get("/cluster/checks")).json["checks"],
        "doctor": json.loads((await cli("doctor", "-o", "json", api=api)).out),
    }
    for place, items in lists.items():
        for item in items:
            if (item.get("code") or item["name"]) == example.code and example.text in json.dumps(item):
                places.add(place)
    return places


async def write_everywhere(example: Example, document: Json, api: Api) -> dict[str, Sequence[str]]:
    """Submit a document in every way, and return the warnings of each. Only the last way stores it."""
    warnings: dict[str, Sequence[str]] = {}
    if fits_in_files(example):
        files = [stored for stored in example.stored if isinstance(stored, dict)]
        results = lint_documents([*files, document], api.worker.config)
        warnings["lint"] = [warning for result in results for warning in result.warnings]
    if is_custom_resource(example):
        warnings["webhook"] = await webhook_warnings(document, api)
    for place, query in (("plan", "dryRun=true&proxies=false"), ("write", "check=30s")):
        response = await api.call("POST", f"/transactions?{query}", [document])
        assert response.status == 200, response.text
        warnings[place] = response.json["results"][0].get("warnings", ())
    return warnings


async def webhook_warnings(document: Json, api: Api) -> Sequence[str]:
    manifest = to_kubernetes(decode(document))
    # The conversion has dropped the zone label.
    manifest["metadata"].setdefault("labels", {}).update(document.get("labels", {}))
    manifest["spec"] = document.get("spec", manifest.get("spec", {}))
    namespace = manifest["metadata"].get("namespace", "")
    request = Request(
        operation="CREATE", kind=manifest["kind"], namespace=namespace, object=manifest, old_object={}
    )

    async def no_object(*identity: object) -> None:
        return None

    response = await ResourceWebhooks(api.worker.context, no_object).validate(request)
    assert response.code == 200, response
    return response.warnings


@pytest.fixture(autouse=True)
def patient_checks(monkeypatch: pytest.MonkeyPatch) -> None:
    """The webhook cannot ask for more time on a slow machine."""
    monkeypatch.setattr("observe.reviewer.CHECK_S", 30.0)
