"""The catalogue of ordinary outages.

Each is a generator of three steps: it sets up a healthy state, causes the outage and yields the problems that must be
reported, and repairs it.
"""

from __future__ import annotations

import subprocess
from collections.abc import AsyncIterator, Callable
from typing import Any

from dp.ports import free_port, free_ports
from tests.support.diagnosis.stage import (
    APPLICATION_PORT,
    EAST,
    INBOUND_PORT,
    SERVICE,
    WEST,
    Expected,
    Flow,
    Instance,
    Scene,
)
from tests.support.mesh.gateways import mesh_gateway
from tests.support.policies.opa import OPA, modules
from tests.support.policies.refusals import BROKEN
from tests.support.policies.tokens import Issuer
from tests.support.protocols.protocol import Protocol

Steps = AsyncIterator[list[Expected]]
Outage = Callable[[Scene], Steps]
OUTAGES: dict[str, Outage] = {}
HIDDEN: set[str] = set()
"""The outages in which no call has to fail: retries hide them, or calls are only slow."""


def outage(steps: Outage) -> Outage:
    OUTAGES[steps.__name__] = steps
    return steps


def hidden(steps: Outage) -> Outage:
    HIDDEN.add(steps.__name__)
    return outage(steps)


# --- instances -------------------------------------------------------------------------------------


@outage
async def all_instances_dead(scene: Scene) -> Steps:
    await scene.service("cart", count=2)
    yield []
    await scene.kill("cart-1", "cart-2")
    yield [Expected("no-healthy-endpoint", "cart", change="left cart-", instances=("cart-1", "cart-2"))]
    await scene.revive("cart-1", "cart-2")


@outage
async def all_instances_deregistered(scene: Scene) -> Steps:
    """Its MeshService goes, too, and with it the caller's listener: no Envoy counts anything."""
    await scene.service("search")
    yield []
    await scene.kill("search-1")
    await scene.delete("Dataplane", "search-1")
    yield [Expected("no-instances", "search", change="left search-1")]
    await scene.instance("search-2")


@outage
async def all_instances_deregistered_by_tags(scene: Scene) -> Steps:
    scene = scene.at(mesh="tags")
    await scene.service("stock")
    yield []
    await scene.kill("stock-1")
    await scene.delete("Dataplane", "stock-1")
    yield [Expected("no-instances", "stock", change="left stock-1")]
    await scene.instance("stock-2")


@hidden
async def one_proxy_crashes(scene: Scene) -> Steps:
    await scene.service("profile", count=2)
    yield []
    await scene.kill("profile-2")
    yield [
        Expected("proxy-offline", "profile", change="left profile-2", instances=("profile-2",), severity="")
    ]
    await scene.revive("profile-2")


@hidden
async def new_instance_listens_at_another_address(scene: Scene) -> Steps:
    await scene.service("orders")
    yield []
    second = await scene.instance("orders-2", listens_at="127.0.0.1")
    await scene.outbound_policy("MeshTimeout", "orders", {"idleTimeout": "20m"})  # innocent, and newer
    says = f"{second.address}:{APPLICATION_PORT}"
    yield [Expected("application-unreachable", "orders", says, "joined orders-2", ("orders-2",))]
    await second.listen()


@hidden
async def instance_advertises_a_wrong_address(scene: Scene) -> Steps:
    await scene.service("images", count=2)
    yield []
    undo = await scene.edit("images-2", lambda networking: networking.update(advertisedAddress="127.9.9.9"))
    yield [Expected("instance-unreachable", "images", "127.9.9.9", "updated images-2", ("images-2",))]
    await undo()


@outage
async def application_fails_its_probe(scene: Scene) -> Steps:
    probe = {"tcp": {}, "interval": "1s", "unhealthyThreshold": 1, "healthyThreshold": 1}
    instance = await scene.service("mail", inbound={"serviceProbe": probe})
    yield []
    await instance.server.aclose()
    # The probe may only notice it after the first calls have failed, and then its write is no cause.
    yield [
        Expected("no-healthy-endpoint", "mail", "not ready", instances=("mail-1",), may_name="updated mail-1")
    ]
    await instance.listen()


# --- applications ----------------------------------------------------------------------------------


@outage
async def tcp_application_is_down(scene: Scene) -> Steps:
    instance = await scene.service("database", Protocol.TCP)
    yield []
    await instance.server.aclose()
    yield [Expected("application-unreachable", "database", instances=("database-1",))]
    await instance.listen(Protocol.TCP)


@outage
async def application_responds_with_500(scene: Scene) -> Steps:
    instance = await scene.service("billing")
    yield []
    instance.status = 500
    yield [Expected("application-errors", "billing", instances=("billing-1",))]
    instance.status = 200


@outage
async def errors_in_grpc_trailers(scene: Scene) -> Steps:
    instance = await scene.service("ledger", Protocol.GRPC)
    yield []
    instance.status = 500
    yield [Expected("grpc-errors", "ledger", "INTERNAL", instances=("ledger-1",))]
    instance.status = 200


@outage
async def end_of_a_chain_is_down(scene: Scene) -> Steps:
    """web calls checkout, which calls payment. Only payment is at fault."""
    outbound = scene.outbound("payment")
    payment = await scene.instance("payment-1")
    checkout = await scene.service("checkout", outbound=[outbound])
    await scene.outbound_policy("MeshRetry", "checkout", {"http": {"numRetries": 0}})
    checkout.before = Flow(outbound["port"]).call
    yield []
    await payment.server.aclose()
    yield [Expected("application-unreachable", "payment", instances=("payment-1",))]
    await payment.listen()


@outage
async def wrong_protocol(scene: Scene) -> Steps:
    instance = await scene.service("cache")
    yield []
    await instance.listen(Protocol.TCP)
    yield [Expected("wrong-protocol", "cache", instances=("cache-1",))]
    await instance.listen()


@outage
async def slow_application_times_out(scene: Scene) -> Steps:
    instance = await scene.service("reports")
    await scene.outbound_policy("MeshTimeout", "reports", {"http": {"requestTimeout": "3s"}})
    yield []
    instance.delay_s = 4
    yield [Expected("slow-application", "reports", "3s")]
    instance.delay_s = 0


@hidden
async def slow_application_without_errors(scene: Scene) -> Steps:
    instance = await scene.service("export")
    yield []
    instance.delay_s = 3
    yield [Expected("slow-application", "export", severity="warning")]
    instance.delay_s = 0


@outage
async def tcp_application_does_not_respond(scene: Scene) -> Steps:
    instance = await scene.service("broker", Protocol.TCP)
    yield []
    instance.status = 500
    yield [Expected("no-response", "broker", "connections that it accepts")]
    instance.status = 200


@hidden
async def responses_stall(scene: Scene) -> Steps:
    instance = await scene.service("downloads")
    yield []
    instance.stalls = True
    yield [Expected("no-response", "downloads", "does not finish")]
    instance.stalls = False


# --- routes and outbounds --------------------------------------------------------------------------


@outage
async def outbound_removed_while_in_use(scene: Scene) -> Steps:
    outbound = scene.outbound("atlas")
    await scene.instance("atlas-1")
    await scene.instance("planner-1", outbound=[outbound])
    scene.client(Flow(outbound["port"]))
    yield []
    undo = await scene.edit("planner-1", lambda networking: networking.pop("outbound"))
    yield [Expected("outbound-removed", "planner", "to atlas", "updated planner-1", ("planner-1",))]
    await undo()


@outage
async def route_to_a_subset_without_instances(scene: Scene) -> Steps:
    scene = scene.at(mesh="tags")
    await scene.service("catalog", tags={"version": "v2"})
    yield []
    subset = {"kind": "MeshServiceSubset", "name": "catalog"}
    weights = {"v1": 90, "v2": 10}
    await scene.route(
        "catalog", *(subset | {"tags": {"version": v}, "weight": w} for v, w in weights.items())
    )
    yield [Expected("empty-subset", "catalog", "version=v1", "created to-catalog")]
    await scene.delete("MeshHTTPRoute", "to-catalog")


@outage
async def route_to_a_meshservice_without_instances(scene: Scene) -> Steps:
    await scene.service("ratings")
    yield []
    selector = {"dataplaneTags": {SERVICE: "ratings", "version": "v2"}}
    ports = [{"port": INBOUND_PORT, "targetPort": INBOUND_PORT, "appProtocol": "http"}]
    await scene.write("MeshService", "ratings-v2", {"selector": selector, "ports": ports})
    await scene.route("ratings", {"kind": "MeshService", "name": "ratings-v2", "port": INBOUND_PORT})
    yield [Expected("no-instances", "ratings-v2", "version=v2", "created to-ratings")]
    await scene.delete("MeshHTTPRoute", "to-ratings")
    await scene.delete("MeshService", "ratings-v2")


@outage
async def route_to_a_missing_service(scene: Scene) -> Steps:
    await scene.service("reviews")
    yield []
    await scene.route("reviews", {"kind": "MeshService", "name": "reveiws", "port": INBOUND_PORT})
    yield [Expected("route-without-backend", "reviews", "did you mean reviews?", "created to-reviews")]
    await scene.delete("MeshHTTPRoute", "to-reviews")


@outage
async def route_in_the_other_dialect(scene: Scene) -> Steps:
    """With a port, the backend is a MeshService, of which this mesh has none."""
    scene = scene.at(mesh="tags")
    await scene.service("offers")
    yield []
    await scene.route("offers", {"kind": "MeshService", "name": "offers", "port": INBOUND_PORT})
    yield [Expected("route-without-backend", "offers", change="created to-offers")]
    await scene.delete("MeshHTTPRoute", "to-offers")


@outage
async def outbound_with_a_wrong_port(scene: Scene) -> Steps:
    outbound = scene.outbound("prices")
    await scene.instance("prices-1")
    await scene.instance("quotes-1", outbound=[outbound])
    scene.client(Flow(outbound["port"]))
    yield []
    undo = await scene.edit(
        "quotes-1", lambda networking: networking["outbound"][0]["backendRef"].update(port=80)
    )
    yield [Expected("unknown-destination", "quotes", "has no port 80, only 8080", "updated quotes-1")]
    await undo()


@outage
async def gateway_without_a_route(scene: Scene) -> Steps:
    await scene.instance("store-1")
    port = free_port()
    gateway = mesh_gateway(scene.mesh, "edge", [{"port": port, "protocol": "HTTP"}])
    await scene.write("MeshGateway", "edge", selectors=gateway["selectors"], conf=gateway["conf"])
    backend = {"kind": "MeshService", "name": "store", "port": INBOUND_PORT}
    rule = {
        "matches": [{"path": {"type": "PathPrefix", "value": "/"}}],
        "default": {"backendRefs": [backend]},
    }
    to = {"targetRef": {"kind": "Mesh"}, "rules": [rule]}
    route = {"targetRef": {"kind": "MeshGateway", "name": "edge"}, "to": [to]}
    await scene.write("MeshHTTPRoute", "edge", route)
    await scene.proxy("edge-1", {"gateway": {"type": "BUILTIN", "tags": {SERVICE: "edge"}}})
    scene.client(Flow(port))
    yield []
    await scene.delete("MeshHTTPRoute", "edge")
    yield [Expected("no-route", "edge", change="deleted edge")]
    await scene.write("MeshHTTPRoute", "edge", route)


# --- policies --------------------------------------------------------------------------------------


async def _permission_with_a_typo(scene: Scene, service: str, protocol: Protocol) -> Steps:
    async def allow(caller: str) -> None:
        allowed = [{"spiffeID": {"type": "Exact", "value": f"spiffe://{scene.mesh}/{caller}"}}]
        await scene.inbound_policy("MeshTrafficPermission", service, rules=[{"default": {"allow": allowed}}])

    await scene.service(service, protocol)
    await allow("web")
    yield []
    await allow("wbe")
    yield [Expected("permission-denied", service, "did you mean web?", f"updated of-{service}")]
    await allow("web")


@outage
def typo_in_a_permission(scene: Scene) -> Steps:
    return _permission_with_a_typo(scene, "accounts", Protocol.HTTP)


@outage
def typo_in_a_permission_for_tcp(scene: Scene) -> Steps:
    return _permission_with_a_typo(scene.at(mesh="tags"), "queue", Protocol.TCP)


@outage
async def mtls_without_permissions(scene: Scene) -> Steps:
    await scene.at(mesh="locked").service("vault")
    yield []
    await scene.at("", "locked").delete("MeshTrafficPermission", "allow-all")
    yield [
        Expected("traffic-denied", "", "locked", "deleted allow-all"),
        # No call has got worse there, so no change is named.
        Expected("traffic-denied", "", "locked", severity="warning", zone=EAST),
    ]
    await scene.at("", "locked").allow_all()


@outage
async def timeout_is_too_short(scene: Scene) -> Steps:
    (await scene.service("render")).delay_s = 0.2
    yield []
    await scene.outbound_policy("MeshTimeout", "render", {"http": {"requestTimeout": "50ms"}})
    yield [Expected("timeout-too-short", "render", "50ms", "created to-render")]
    await scene.delete("MeshTimeout", "to-render")


@outage
async def circuit_breaker_is_open(scene: Scene) -> Steps:
    (await scene.service("convert")).delay_s = 1.4
    yield []
    limits = {"maxConnections": 1, "maxPendingRequests": 1, "maxRequests": 1}
    await scene.outbound_policy("MeshCircuitBreaker", "convert", {"connectionLimits": limits})
    yield [
        Expected(
            "circuit-breaker-open", "convert", "to-convert allows at the caller's proxy", "created to-convert"
        )
    ]
    await scene.delete("MeshCircuitBreaker", "to-convert")


@outage
async def circuit_breaker_of_a_tcp_server_is_open(scene: Scene) -> Steps:
    """The caller's higher limit is innocent."""
    (await scene.service("mqtt", Protocol.TCP)).delay_s = 1.4
    await scene.outbound_policy("MeshCircuitBreaker", "mqtt", {"connectionLimits": {"maxConnections": 9000}})
    yield []
    limit = {"connectionLimits": {"maxConnections": 1}}
    await scene.inbound_policy("MeshCircuitBreaker", "mqtt", rules=[{"default": limit}])
    says = "maxConnections (now 1) in `rules` of MeshCircuitBreaker of-mqtt"
    yield [Expected("circuit-breaker-open", "mqtt", says, "created of-mqtt")]
    await scene.delete("MeshCircuitBreaker", "of-mqtt")


@outage
async def circuit_breaker_of_the_egress_is_open(scene: Scene) -> Steps:
    """The limit is for all proxies, and only the caller has a higher one."""

    def limit(requests: int) -> list[dict[str, Any]]:
        target = {"kind": "MeshExternalService", "name": "fax"}
        return [{"targetRef": target, "default": {"connectionLimits": {"maxRequests": requests}}}]

    scene = scene.at(EAST)
    (await scene.outside("fax", is_direct=False)).delay_s = 1.4
    await scene.inbound_policy("MeshCircuitBreaker", "web", to=limit(9000))
    yield []
    await scene.write("MeshCircuitBreaker", "to-fax", {"to": limit(1)})
    yield [
        Expected("circuit-breaker-open", "fax", "to-fax allows at the egress", "created to-fax", zone=EAST)
    ]
    await scene.delete("MeshCircuitBreaker", "to-fax")


@outage
async def request_timeout_cuts_a_response(scene: Scene) -> Steps:
    (await scene.service("events")).stalls = True
    scene.flows[0].reads_body = True
    yield []
    await scene.outbound_policy("MeshTimeout", "events", {"http": {"requestTimeout": "1500ms"}})
    says = "http.requestTimeout in `to` of MeshTimeout to-events"
    yield [Expected("response-cut", "events", says, "created to-events")]
    await scene.delete("MeshTimeout", "to-events")


@outage
async def idle_timeout_of_the_server_cuts_a_response(scene: Scene) -> Steps:
    (await scene.service("ticker")).stalls = True
    scene.flows[0].reads_body = True
    yield []
    timeout = {"http": {"streamIdleTimeout": "1500ms"}}
    await scene.inbound_policy("MeshTimeout", "ticker", rules=[{"default": timeout}])
    says = "http.streamIdleTimeout in `rules` of MeshTimeout of-ticker"
    yield [Expected("response-cut", "ticker", says, "created of-ticker")]
    await scene.delete("MeshTimeout", "of-ticker")


@outage
async def headers_are_too_large(scene: Scene) -> Steps:
    await scene.service("portal")
    yield []
    scene.flows[0].token = "x" * 66_000
    yield [Expected("request-rejected", "portal", "64 KiB")]
    scene.flows[0].token = ""


@outage
async def rate_limit(scene: Scene) -> Steps:
    await scene.service("geo")
    yield []
    limit = {"local": {"http": {"requestRate": {"num": 1, "interval": "10s"}}}}
    await scene.inbound_policy("MeshRateLimit", "geo", rules=[{"default": limit}])
    yield [Expected("rate-limited", "geo", "of-geo", "created of-geo")]
    await scene.delete("MeshRateLimit", "of-geo")


@outage
async def shared_rate_limit(scene: Scene) -> Steps:
    await scene.service("tariffs")
    yield []
    limit = {"http": {"requestRate": {"num": 1, "interval": "1m"}}}
    await scene.inbound_policy("MeshGlobalRateLimit", "tariffs", rules=[{"default": limit}])
    yield [Expected("rate-limited", "tariffs", "MeshGlobalRateLimit", "created of-tariffs")]
    await scene.delete("MeshGlobalRateLimit", "of-tariffs")


@outage
async def rate_limit_service_is_away(scene: Scene) -> Steps:
    await scene.service("fares")
    yield []
    service = {"url": "http://127.0.0.1:1", "limitOnServiceFail": True}
    limit = {
        "http": {"requestRate": {"num": 100, "interval": "1s"}},
        "backend": {"rateLimitService": service},
    }
    await scene.inbound_policy("MeshGlobalRateLimit", "fares", rules=[{"default": limit}])
    yield [Expected("rate-limiter-failed", "fares", "of-fares", "created of-fares")]
    await scene.delete("MeshGlobalRateLimit", "of-fares")


async def _tokens(scene: Scene, service: str, code: str, says: str, **config: Any) -> Steps:
    """The caller sends a token of one issuer. config: of the MeshJWT; `provider` changes that of this issuer."""
    issuer = Issuer()
    await scene.service(service)
    scene.flows[0].token = issuer.token()
    yield []
    providers = [issuer.provider(**config.pop("provider", {}))]
    await scene.inbound_policy("MeshJWT", service, rules=[{"default": {"providers": providers, **config}}])
    yield [Expected(code, service, says, f"created of-{service}")]
    await scene.delete("MeshJWT", f"of-{service}")


@outage
def tokens_have_another_audience(scene: Scene) -> Steps:
    return _tokens(scene, "wishes", "tokens-refused", "issuer or audience", provider={"audiences": ["bank"]})


@outage
def tokens_lack_a_claim(scene: Scene) -> Steps:
    allow = [{"claims": [{"name": "groups", "values": ["admins"]}]}]
    return _tokens(scene, "refunds", "tokens-refused", "no entry of `allow`", allow=allow)


@outage
def issuer_is_away(scene: Scene) -> Steps:
    keys = {"url": "http://127.0.0.1:1/keys"}
    return _tokens(scene, "coupons", "keys-unavailable", "of-coupons", provider={"jwks": keys})


@outage
async def opa_absent(scene: Scene) -> Steps:
    await scene.service("claims")
    yield []
    await scene.inbound_policy("MeshOPA", "claims", default=modules("package p\nallow := true"))
    yield [Expected("opa-absent", "claims", "claims-1", "created of-claims")]
    await scene.delete("MeshOPA", "of-claims")


async def opa_denies(scene: Scene) -> Steps:
    scene.world.opa_paths = {**scene.world.opa_paths, "deeds-1": OPA}
    await scene.service("deeds")
    yield []
    await scene.inbound_policy("MeshOPA", "deeds", default=modules("package p\nallow := false"))
    yield [Expected("opa-denied", "deeds", "of-deeds", "created of-deeds")]
    await scene.delete("MeshOPA", "of-deeds")


if OPA:  # else `make opa` has said why not
    outage(opa_denies)


@outage
async def injected_fault(scene: Scene) -> Steps:
    await scene.service("tax")
    yield []
    abort = {"http": [{"abort": {"httpStatus": 500, "percentage": 100}}]}
    await scene.inbound_policy("MeshFaultInjection", "tax", rules=[{"default": abort}])
    yield [Expected("fault-injected", "tax", "of-tax", "created of-tax")]
    await scene.delete("MeshFaultInjection", "of-tax")


@outage
async def health_checks_fail_everywhere(scene: Scene) -> Steps:
    (await scene.service("feed")).health = 404
    yield []
    times = {"interval": "1s", "noTrafficInterval": "1s", "unhealthyThreshold": 1, "healthyThreshold": 1}
    check = {**times, "healthyPanicThreshold": 0, "http": {"path": "/health"}}
    await scene.outbound_policy("MeshHealthCheck", "feed", check)
    yield [Expected("health-checks-failing", "feed", "to-feed", "created to-feed")]
    await scene.delete("MeshHealthCheck", "to-feed")


@outage
async def all_instances_are_ejected(scene: Scene) -> Steps:
    instance = await scene.service("ads")
    detection = {
        "detectors": {"totalFailures": {"consecutive": 2}},
        "interval": "1s",
        "baseEjectionTime": "300s",
    }
    detection |= {"maxEjectionPercent": 100, "healthyPanicThreshold": 0}
    await scene.outbound_policy("MeshCircuitBreaker", "ads", {"outlierDetection": detection})
    yield []
    instance.status = 500
    yield [Expected("instances-ejected", "ads", "to-ads")]
    instance.status = 200
    await scene.delete("MeshCircuitBreaker", "to-ads")


@outage
async def listener_is_refused(scene: Scene) -> Steps:
    """The inbound is moved to an address that the host does not have."""
    await scene.service("login")
    yield []
    undo = await scene.edit(
        "login-1", lambda networking: networking["inbound"][0].update(address="192.0.2.9")
    )
    yield [Expected("configuration-rejected", "login", "Listener", "updated login-1", ("login-1",))]
    await undo()


@hidden
async def patch_is_refused(scene: Scene) -> Steps:
    await scene.service("audit", count=2)
    yield []
    patch = {"appendModifications": [{"cluster": {"operation": "Add", "value": BROKEN}}]}
    await scene.inbound_policy("MeshProxyPatch", "audit", default=patch)
    yield [Expected("configuration-rejected", "audit", "broken", "created of-audit", ("audit-1", "audit-2"))]
    await scene.delete("MeshProxyPatch", "of-audit")


# --- TLS -------------------------------------------------------------------------------------------


@outage
async def caller_without_a_proxy(scene: Scene) -> Steps:
    instance = await scene.service("users")
    stranger = scene.client(Flow(INBOUND_PORT, address=instance.address, is_paused=True))
    yield []
    stranger.is_paused = False
    yield [Expected("clients-turned-away", "users", instances=("users-1",))]
    await scene.inbound_policy("MeshTLS", "users", rules=[{"default": {"mode": "Permissive"}}])


@outage
async def tls_to_a_server_without_tls(scene: Scene) -> Steps:
    instance = await scene.outside("keys", is_direct=True)
    yield []
    await scene.external(
        "keys", instance.address, is_direct=True, tls={"enabled": True, "verification": {"mode": "SkipAll"}}
    )
    yield [Expected("tls-mismatch", "keys", change="updated keys")]
    await scene.external("keys", instance.address, is_direct=True)


# --- zones, and the world outside ------------------------------------------------------------------


@outage
async def ingress_is_dead(scene: Scene) -> Steps:
    await scene.at(EAST).instance("archive-1")
    scene.call(scene.outbound("archive", zone=EAST))
    yield []
    await scene.at(EAST).kill("ingress")
    yield [
        Expected("zone-unreachable", "archive", "ingress", may_name="updated ingress"),
        Expected("ingress-down", "", change="left ingress", zone=EAST),
    ]
    await scene.at(EAST).revive("ingress")


@outage
async def zones_do_not_trust_each_other(scene: Scene) -> Steps:
    await scene.at(WEST, "identity").instance("backup-1", Protocol.TCP)
    caller, top = scene.at(EAST, "identity"), scene.at("", "identity")
    caller.call(caller.outbound("backup", zone=WEST), Protocol.TCP)
    yield []
    for trust in top.world.worker.live.view.list("MeshTrust", "identity"):
        if trust.origin != "zone":
            await top.delete("MeshTrust", trust.name)
    yield [
        Expected("zone-not-trusted", "", WEST, "deleted ", zone=EAST),
        Expected("zone-not-trusted", "", EAST, "deleted ", severity="", zone=WEST),
    ]
    await scene.stage.trust_zones()


@outage
async def egress_is_dead(scene: Scene) -> Steps:
    await scene.outside("weather", is_direct=False)
    yield []
    await scene.kill("egress")
    yield [Expected("egress-down", "", change="left egress")]
    await scene.revive("egress")


@outage
async def proxyless_server_cannot_follow_a_security_policy(scene: Scene) -> Steps:
    scene = scene.at(mesh="grpc")
    await scene.proxyless("greeter")
    yield []
    await scene.write(
        "MeshTLS", "tls-13", {"rules": [{"default": {"tlsVersion": {"min": "TLS13", "max": "TLS13"}}}]}
    )
    yield [Expected("proxyless-closed", "", "greeter-1", may_name="created tls-13")]
    await scene.delete("MeshTLS", "tls-13")


@outage
async def external_service_is_away(scene: Scene) -> Steps:
    instance = await scene.outside("bank", is_direct=True)
    yield []
    await instance.server.aclose()
    yield [Expected("external-unreachable", "bank", instance.address)]
    await instance.listen()


@outage
async def external_service_behind_an_egress_is_away(scene: Scene) -> Steps:
    instance = await scene.at(EAST).outside("maps", is_direct=False)
    yield []
    await instance.server.aclose()
    yield [Expected("external-unreachable", "maps", instance.address, zone=EAST)]
    await instance.listen()


@outage
async def name_does_not_resolve(scene: Scene) -> Steps:
    instance = await scene.outside("sms", is_direct=True)
    yield []
    await scene.external("sms", "sms.invalid", is_direct=True)
    yield [Expected("name-not-resolved", "sms", "sms.invalid", "updated sms")]
    await scene.external("sms", instance.address, is_direct=True)


@outage
async def passthrough_is_blocked(scene: Scene) -> Steps:
    client, server = "198.51.100.1", Instance("internet", "198.51.100.7")
    outbound, inbound = free_ports(2)
    for command in (
        *(f"ip address add {each}/32 dev lo" for each in (client, server.address)),
        f"iptables -t nat -A OUTPUT -s {client} -d {server.address} -p tcp -j REDIRECT --to-ports {outbound}",
    ):
        subprocess.run(command.split(), check=True)
    scene.stage.exits.push_async_callback(server.server.aclose)
    await server.listen()
    redirection = {"redirectPortOutbound": outbound, "redirectPortInbound": inbound}
    await scene.instance("crawler-1", transparentProxying=redirection | {"reachableBackends": {"refs": []}})
    scene.client(Flow(APPLICATION_PORT, address=server.address, source=client))
    yield []
    await scene.inbound_policy("MeshPassthrough", "crawler", default={"passthroughMode": "None"})
    yield [Expected("passthrough-blocked", "crawler", "of-crawler", "created of-crawler")]
    await scene.delete("MeshPassthrough", "of-crawler")
