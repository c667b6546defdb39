"""The one type in which the control plane reports a problem, whatever shows it (ADR 91)."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Literal, get_args

from msgspec import Struct

from mesh.proxies.external_access import DIRECT, DIRECT_FROM

Severity = Literal["error", "warning", "unknown", "info"]
Status = Literal["error", "warning", "unknown", "ok"]
Direction = Literal["inbound", "outbound", ""]
Subject = tuple[str, str, str, str]
"""What a diagnostic is about: its type, mesh, name and zone."""


class FailingCall(Struct, frozen=True, rename="camel"):
    """The calls from one service to another that a problem affects. All rates are per second.

    rate: of all calls. error_rate: of those that this problem makes fail. retried_rate: of the failed attempts that
    were retried. caller: empty for clients outside the mesh.
    """

    caller: str
    caller_mesh: str
    service: str
    mesh: str
    rate: float
    error_rate: float
    retried_rate: float = 0.0


class Change(Struct, frozen=True, rename="camel"):
    """The change of a resource in the commit `index`. time: RFC 3339. Proxies join and leave.

    display_name: the name that its author gave it; `name` has a suffix if it is a copy from another cluster.
    """

    index: int
    time: str
    action: Literal["created", "updated", "deleted", "joined", "left"]
    type: str
    mesh: str
    name: str
    actor: str
    undoable: bool
    display_name: str = ""


class Diagnostic(Struct, frozen=True, omit_defaults=True, rename="camel"):
    """One problem, with its remedy.

    Attributes:
        type: A kind of resource, or "Service".
        message: A predicate of `name`; for a counter, what follows the `count`.
        detail: The words of Envoy or of a peer; for a counter, the reason without names. May be empty.
        service: The service to which the problem belongs, if any.
        instances: The Dataplanes at fault, if they are known.
        since: When it began, in RFC 3339, if that is known.
        calls: The calls that it makes fail, including those further up the chain; the worst first.
        change: The change with which it began, if one fits.
        counter: The name of the counter of Envoy that shows the problem, if one does.
        count: Its value, which is the number of failures since Envoy started.
        cluster: The cluster of Envoy that is affected, if one is.
        direction: Whether the counter is of calls that the proxy receives, or sends.
    """

    severity: Severity
    code: str
    type: str
    mesh: str
    name: str
    zone: str
    message: str
    detail: str
    remedy: str
    service: str = ""
    instances: tuple[str, ...] = ()
    since: str = ""
    calls: tuple[FailingCall, ...] = ()
    change: Change | None = None
    counter: str = ""
    count: int = 0
    cluster: str = ""
    direction: Direction = ""


class Diagnostics(Struct, frozen=True):
    """A list of diagnostics in a response of the API. `total` also counts those that the list has no room for."""

    total: int
    items: list[Diagnostic]


class Diagnosis(Diagnostics, frozen=True):
    """All problems at `time` (RFC 3339). status: the worst severity among them, or "ok" if there are none."""

    status: Status
    time: str


_RENEW = "check that the proxy is connected, and that the mesh's CA is valid"
_ROTATE = "replace it with raftmesh mesh rotate-ca"
_APPLICATION_LOG = "see the log of the application; the mesh delivered these calls"
_REPLACE = (
    "replace its token file with a new token from raftmesh generate, or it will be unable to reconnect once the "
    "token expires; restart it if it was started under an earlier release; the new token is shown after it reconnects"
)
CODES: dict[str, tuple[Severity, str]] = {
    "set-aside": ("error", "simplify or split it and apply it again, or delete it"),
    "derivation-failed": ("error", "correct or delete it; if it is valid, report the error as a bug"),
    "controllers-stalled": (
        "error",
        "see its log for the reason; restart it, so that another replica becomes the leader",
    ),
    "kubernetes-unreachable": (
        "error",
        "check the API server, its etcd, and the network to it; until then the mesh runs with the last known state",
    ),
    "kubernetes-forbidden": (
        "error",
        "give the control plane's service account these rights, or list the namespaces in which it has them in "
        "runtime.kubernetes.namespaces",
    ),
    "proxy-refused": (
        "error",
        "correct its token or Dataplane; if the token has only expired, run raftmesh readmit expired-tokens",
    ),
    "enrollment-refused": (
        "error",
        "correct the machine's Dataplane, or give new machines another token from raftmesh generate join-token",
    ),
    "no-instances": (
        "error",
        "start an instance; if the service is retired, remove the outbounds and routes that lead to it",
    ),
    "no-healthy-endpoint": ("error", "start its proxies and applications, or delete their Dataplanes"),
    "configuration-rejected": ("error", "correct or undo the change that caused it"),
    "authority-expired": ("error", _ROTATE),
    "token-expired": ("error", f"run raftmesh readmit expired-tokens if its runner renews; or {_REPLACE}"),
    "certificate-expired": ("error", _RENEW),
    "traffic-denied": (
        "error",
        "apply MeshTrafficPermissions for the calls that you need; raftmesh suggest permissions writes them",
    ),
    "permission-by-tags": ("error", "replace `from` with `rules` that name the SPIFFE IDs of the clients"),
    "proxyless-closed": (
        "error",
        "give these workloads a sidecar, or let the policy select only workloads that have one",
    ),
    "proxyless-unsupported": (
        "error",
        "correct that, or give the workload a sidecar (raftmesh docs traffic/proxyless)",
    ),
    "no-egress": (
        "error",
        f'start an egress, or allow direct connections with the label {DIRECT_FROM}SERVICE: "true" for each client, '
        f'or {DIRECT}: "true" for all',
    ),
    "clients-turned-away": (
        "error",
        "give these clients a proxy, or allow them with a MeshTLS in Permissive mode",
    ),
    "called-by-address": (
        "error",
        "add this service to networking.transparentProxying.directAccessServices of the caller's Dataplane "
        "(raftmesh dp install --direct-access, or the annotation kuma.io/direct-access-services), or call it by name",
    ),
    "ingress-down": ("error", "start an ingress in that zone; the log of its runner shows why it stopped"),
    "egress-down": ("error", "start an egress, and check that the proxies of its zone can reach its address"),
    "zone-unreachable": (
        "error",
        "run raftmesh doctor in that zone, and check that its ingress can be reached at its advertised address",
    ),
    "unknown-destination": ("error", "correct or remove the outbound, or start the service that it names"),
    "outbound-removed": (
        "error",
        "restore the outbound, or let the application call another port; if it needs none, restart the proxy",
    ),
    "route-without-backend": (
        "error",
        "correct the route's backendRefs, create what they name, or delete the route",
    ),
    "empty-subset": ("error", "start instances with these tags, or send the calls to a subset that has some"),
    "gateway-closed": (
        "error",
        "apply a MeshGateway that selects them, or stop them if the gateway is retired",
    ),
    "no-route": ("error", "add a rule for these requests to a MeshHTTPRoute"),
    "revoked-caller": (
        "warning",
        "stop that instance; if it was revoked by mistake, run raftmesh readmit dataplane",
    ),
    "permission-denied": (
        "error",
        "allow the caller in a MeshTrafficPermission (raftmesh docs howto/allow-only)",
    ),
    "opa-absent": (
        "error",
        "install OPA (the package opa of conda-forge, or a release of openpolicyagent.org) in the PATH of raftmesh dp "
        "run or at its --opa-path, and restart it; it is the only runner that starts OPA",
    ),
    "opa-broken": ("error", "correct the MeshOPA or its Secret; the runner's log has OPA's own messages"),
    "opa-failed": (
        "error",
        "see the runner's log; make the Rego faster and free of conflicts, or raise authConfig.timeout",
    ),
    "opa-denied": ("error", "if the calls are legitimate, allow them in the Rego (raftmesh docs howto/opa)"),
    "certificate-rejected": (
        "error",
        "check the CAs with raftmesh mesh status, and the clocks of both hosts; of an external service, its `tls`",
    ),
    "tls-mismatch": ("error", "give both ends the same mode, a common version and a common cipher (MeshTLS)"),
    "instance-unreachable": (
        "error",
        "correct the address in the Dataplane, start its proxy, or open the firewall between the hosts",
    ),
    "application-unreachable": (
        "error",
        "start the application and let it listen at that address, or set the inbound's serviceAddress and servicePort",
    ),
    "wrong-protocol": (
        "error",
        "declare the protocol that the application speaks (appProtocol or kuma.io/protocol), or tcp if its responses "
        "have more than 64 KiB of headers",
    ),
    "request-rejected": (
        "error",
        "let the caller send valid HTTP; for other protocols and their upgrades, declare the port as tcp",
    ),
    "external-unreachable": (
        "error",
        "check that the server is running, its address, and the firewalls on the way",
    ),
    "name-not-resolved": ("error", "correct the host name, or the DNS of the host that connects to it"),
    "passthrough-blocked": (
        "error",
        "allow the address in a MeshPassthrough, or declare a MeshExternalService",
    ),
    "destination-not-loaded": (
        "error",
        "check that a service has this address, that reachableBackends includes it, and that the proxies are connected",
    ),
    "health-checks-failing": ("error", "correct the check, or make the application pass it"),
    "instance-avoided": (
        "warning",
        "check its application and the network to it, or replace it; callers use it again when it has recovered",
    ),
    "instances-ejected": (
        "error",
        "find out why they failed in the application's log, or lower maxEjectionPercent; they return after "
        "baseEjectionTime",
    ),
    "circuit-breaker-open": ("error", "raise its connectionLimits, or make the service respond faster"),
    "tokens-refused": (
        "error",
        "compare the issuer, audience and claims of a token with the MeshJWT; callers must pass the token on",
    ),
    "keys-unavailable": (
        "error",
        "check that proxies reach jwks.url, and that jwks.caCert is the CA of that server",
    ),
    "rate-limiter-failed": (
        "error",
        "check the rate limit service and its Redis, or raise rateLimitService.timeout",
    ),
    "rate-limited": ("error", "raise the limit, or make fewer calls"),
    "fault-injected": ("error", "delete the MeshFaultInjection when the experiment is over"),
    "response-cut": ("error", "raise the timeout; 0s means no limit"),
    "timeout-too-short": ("error", "raise the timeout"),
    "slow-application": (
        "error",
        "check the load of the application and of what it waits for, or add instances",
    ),
    "no-response": ("error", "check whether the application hangs, and what it waits for; see its log"),
    "application-errors": ("error", _APPLICATION_LOG),
    "grpc-errors": ("error", _APPLICATION_LOG),
    "application-resets": (
        "error",
        "see the application's log, and check that it speaks the protocol that its inbound declares",
    ),
    "calls-failing": ("error", "watch the calls with raftmesh tap, and see the logs of both proxies"),
    "proxy-not-starting": ("error", "search the replicas' logs for this proxy and its mesh"),
    "zone-disconnected": ("error", "check the control planes at both ends, and the zone's token"),
    "client-errors": (
        "warning",
        "watch them with raftmesh tap, and check the routes, the callers' credentials and the application's log",
    ),
    "connections-drained": (
        "warning",
        "check that the clients have reconnected; raftmesh plan says beforehand whether a change closes connections",
    ),
    "authority-expiring": ("warning", _ROTATE),
    "admin-ca-expiring": ("warning", "delete this secret; the control plane creates a new one"),
    "revoked-proxy-connects": ("warning", "stop that machine, or set it up with a new name and token"),
    "join-token-ending": (
        "warning",
        "give new machines another token from raftmesh generate join-token; revoke this one if it is not needed",
    ),
    "token-expiring": ("warning", _REPLACE),
    "certificate-expiring": ("warning", _RENEW),
    "kubernetes-deletions-held": (
        "warning",
        "apply them again, or list them with raftmesh cluster held and delete them with raftmesh cluster confirm",
    ),
    "kubernetes-object-refused": (
        "warning",
        "correct or delete it; its last valid version, if any, stays in force",
    ),
    "kubernetes-deleted-in-use": ("warning", "apply it again, or remove what uses it"),
    "kubernetes-absent": (
        "warning",
        "install the CRDs of the chart; the control plane notices them by itself",
    ),
    "kubernetes-unwritable": (
        "warning",
        "give the control plane's service account the rights that the chart has",
    ),
    "zone-not-synchronised": ("warning", "see the zone's status for the resources and the reasons"),
    "zone-not-trusted": (
        "warning",
        "run raftmesh mesh trust-zones on Global, or calls between the zones fail",
    ),
    "policy-without-mtls": ("warning", "enable mtls in the Mesh, or apply a MeshIdentity"),
    "denial-of-old-id": ("warning", "add the client's new SPIFFE ID to `deny`"),
    "policy-at-gateway": (
        "warning",
        "gateways accept every client; restrict them with routes or a firewall, or deny the gateway at the services",
    ),
    "denial-in-permissive-mode": ("warning", "use strict mode when all clients have a proxy"),
    "denial-of-external-service": (
        "warning",
        "use a Dataplane with a ZoneEgress listener as the egress, which enforces permissions, or set "
        "routing.defaultForbidMeshExternalServiceAccess",
    ),
    "denial-by-label": (
        "warning",
        "add the tag to the client's inbounds, or deny its SPIFFE ID with `rules`",
    ),
    "needs-http": (
        "warning",
        "select the HTTP ports with sectionName or the tags of listeners, or declare the correct protocol",
    ),
    "other-protocol": (
        "warning",
        "use the settings for that protocol, or declare the correct protocol (appProtocol, protocol or "
        "kuma.io/protocol)",
    ),
    "weakens-binding": ("warning", "remove that setting, or ask an administrator for an exception"),
    "limited-by-binding": ("warning", "narrow this policy, or ask an administrator for an exception"),
    "opa-without-http": (
        "warning",
        "declare the protocol if it is HTTP or gRPC, or restrict the port with a MeshTrafficPermission",
    ),
    "proxyless-ignored": (
        "warning",
        "use settings that gRPC follows (raftmesh docs traffic/proxyless), or give these workloads a sidecar",
    ),
    "no-builtin-gateway": ("warning", "select the proxies of the destination, and use `rules`"),
    "destination-at-gateway": ("warning", "use the kind Mesh or MeshHTTPRoute in the entry's targetRef"),
    "gateway-not-covered": (
        "warning",
        "a builtin gateway takes these settings from an entry for its MeshHTTPRoute: write one, and set "
        "targetRef.proxyTypes to [Sidecar] here",
    ),
    "tags-of-other-zones": (
        "warning",
        "write it on Global, or use `rules` with the SPIFFE IDs of the clients",
    ),
    "idle-at-gateway": ("warning", "select the gateway's Dataplanes, and set idleTimeout in `rules`"),
    "no-identity": ("warning", "correct its labels, or the MeshIdentity"),
    "tags-ignored": ("warning", "restart it with a token from raftmesh generate dataplane-token -f FILE"),
    "resource-ignored": (
        "warning",
        "apply the proxy's file, or delete the stored resource and restart the proxy",
    ),
    "log-not-written": (
        "warning",
        "start their runners with --access-log-dir, or add the directory to the setting defaults.accessLogDirs",
    ),
    "proxy-duplicated": (
        "warning",
        "stop the second machine, or give it its own name and token, because it takes over when the first one has "
        "been away for two minutes, or is deleted; if you do not know it, the token was stolen: revoke it",
    ),
    "cache-not-written": (
        "warning",
        "free some space or correct the permissions of its directories; until then it may start with an outdated "
        "configuration or token, or not at all",
    ),
    "redirection-broken": (
        "error",
        "do this on the proxy's machine; the runner's log lists all such problems",
    ),
    "removal-held": (
        "warning",
        "restore its connection to the control plane; if it is gone, delete it, or all unreachable ones with "
        "raftmesh delete TYPE --silent",
    ),
    "port-conflict": (
        "warning",
        "use the same inbound port at all instances, or write a MeshService whose targetPort is the inbounds' name",
    ),
    "invalid-service-name": (
        "warning",
        "use at most 63 lower-case letters, digits and hyphens, starting with a letter, or write a MeshService "
        "that selects it",
    ),
    "mesh-services-disabled": ("warning", "set `meshServices: {mode: Exclusive}` in the Mesh"),
    "reachable-services-ignored": ("warning", "list them in reachableBackends instead"),
    "tags-between-zones": ("warning", "use a backendRef to a MeshService or MeshMultiZoneService instead"),
    "name-of-zone-service": ("warning", "select it with `labels: {kuma.io/display-name: NAME}` instead"),
    "unresolved-reference": ("warning", "correct the name, create what it names, or remove the reference"),
    "selects-no-proxy": ("warning", "correct its selector, start the proxies that it is for, or delete it"),
    "policy-overridden": (
        "warning",
        "change the policy that takes precedence, select the proxies more precisely than it does, or delete this one",
    ),
    "setting-overridden": ("warning", "change the policy that takes precedence, or remove the setting"),
    "repeats-requests": (
        "warning",
        "if that is not intended, add HttpMethodGet to http.retryOn, or list only ConnectFailure and RefusedStream",
    ),
    "cuts-streams": ("warning", "use 0s for services and routes with streams or long downloads"),
    "timeout-undercut": (
        "warning",
        "if one attempt may take that long, raise the perTryTimeout or set it to 0s",
    ),
    "no-proxies": ("warning", "start a proxy for it, correct its selector, or delete it"),
    "inbound-not-ready": ("warning", "check that the application is running and listening on its port"),
    "proxy-offline": ("warning", "check the log of its runner, or delete it if it is gone"),
    "zone-token-on-proxy": (
        "warning",
        "give it a token from raftmesh generate zone-token --scope ingress or egress, and revoke the old one",
    ),
    "unbound-token": (
        "warning",
        "restart it with a token from raftmesh generate dataplane-token -f FILE, and only then revoke the old one",
    ),
    "traffic-unknown": (
        "unknown",
        "if this persists, check that traffic.enabled is true and that all replicas are running, and restart the "
        "proxies with Envoy 1.38 or newer",
    ),
}
"""The severity and remedy of each problem, the most urgent first. Failing calls can change the severity."""


def diagnostic(
    code: str,
    subject: Subject,
    message: str,
    detail: str = "",
    service: str = "",
    instances: tuple[str, ...] = (),
) -> Diagnostic:
    """Return a diagnostic with the severity and remedy that CODES has for its code."""
    severity, remedy = CODES[code]
    return Diagnostic(severity, code, *subject, message, detail, remedy, service, instances)


def by_urgency(diagnostics: Iterable[Diagnostic]) -> list[Diagnostic]:
    """Return the diagnostics by severity, and then in the order of CODES."""
    ranks = {code: rank for rank, code in enumerate(CODES)}
    return sorted(diagnostics, key=lambda each: (get_args(Severity).index(each.severity), ranks[each.code]))
