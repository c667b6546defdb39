"""The codes of all diagnostics. docs/reference/problem-codes.md is generated from them."""

from typing import NamedTuple

from mesh.resource import DIRECT, DIRECT_FROM
from raftmesh_api.problems import Severity


class Code(NamedTuple):
    """The default severity and remedy of the diagnostics that have one code."""

    severity: Severity
    remedy: str


_RENEW = "check that the proxy is connected, and that the mesh's CA is valid"
_ROTATE = "replace it with raftmesh mesh rotate-ca"
BY_PATH = "raftmesh tap SERVICE --by-path"
"""The command that names the failing path or gRPC method. Diagnostics replace SERVICE with their service."""
_APPLICATION_LOG = (
    f"find the failing path or method with `{BY_PATH}`, and see the log of the application; "
    "the mesh delivered these calls"
)
_REPLACE = (
    "replace its token file with a new token from raftmesh generate, because it cannot reconnect with "
    "an expired one; the new token is shown after it reconnects (raftmesh docs security/tokens#renewal)"
)

CODES: dict[str, Code] = {
    "quarantined": Code("error", "simplify or split it and apply it again, or delete it"),
    "derivation-failed": Code("error", "correct or delete it; if it is valid, report the error as a bug"),
    "invalid-resource": Code("warning", "correct it and apply it again, or delete it"),
    "controllers-stalled": Code(
        "error",
        "see its log for the reason; restart it, so that another replica becomes the leader",
    ),
    "kubernetes-unreachable": Code(
        "error",
        "check the API server, its etcd, and the network to it; until then the mesh runs with the last known state",
    ),
    "kubernetes-forbidden": Code(
        "error",
        "give the control plane's service account these rights, or list the namespaces in which it has them in "
        "runtime.kubernetes.namespaces",
    ),
    "proxy-refused": Code(
        "error",
        "correct its token or Dataplane; if the token has only expired, run raftmesh readmit expired-tokens",
    ),
    "enrollment-refused": Code(
        "error",
        "correct the host's Dataplane, or give new hosts another token from raftmesh generate join-token",
    ),
    "no-instances": Code(
        "error",
        "start an instance; if the service is retired, remove the outbounds and routes that lead to it",
    ),
    # It is only a warning if the service's calls are seen to continue: its proxies are merely cut off.
    "no-healthy-endpoint": Code("error", "start its proxies and applications, or delete their Dataplanes"),
    "not-reconnected": Code(
        "error",
        "such proxies keep serving until their certificates expire, so do not restart or delete them: make the control "
        "plane reachable at a name or address that they dial (see the log of a runner)",
    ),
    "configuration-rejected": Code("error", "correct or undo the change that caused it"),
    "authority-expired": Code("error", _ROTATE),
    "token-expired": Code(
        "error", f"run raftmesh readmit expired-tokens if its runner renews tokens; or {_REPLACE}"
    ),
    "certificate-expired": Code("error", _RENEW),
    "certificate-not-yet-valid": Code("error", "use the former certificate until then, or correct the clock"),
    "traffic-denied": Code(
        "error",
        "allow each call with raftmesh mesh allow CALLER --to SERVICE, or use raftmesh suggest permissions",
    ),
    "permission-by-tags": Code(
        "error", "replace `from` with `rules` that name the SPIFFE IDs of the clients"
    ),
    "proxyless-closed": Code(
        "error",
        "give these workloads a sidecar, or let the policy select only workloads that have one",
    ),
    "proxyless-no-sni": Code(
        "error",
        "in Java, dial a MeshService whose name and mesh are valid DNS labels; otherwise give the workload a sidecar",
    ),
    "proxyless-unsupported": Code(
        "error",
        "correct that, or give the workload a sidecar (raftmesh docs traffic/proxyless)",
    ),
    "no-egress": Code(
        "error",
        "start an egress with `raftmesh dp run --proxy-type egress`, or allow direct connections with the label "
        f'{DIRECT_FROM}SERVICE: "true" for each client, or {DIRECT}: "true" for all',
    ),
    "egress-bypassed": Code(
        "warning",
        "run `raftmesh dp run --proxy-type egress` in each zone; a ZoneEgress resource serves only meshes with "
        "Mesh.mtls",
    ),
    "no-calling-mesh": Code(
        "warning",
        'give it the label calling-mesh.raftmesh.io/MESH: "true" for each mesh whose proxies may call it',
    ),
    "ingress-name-unresolved": Code(
        "warning",
        "create that DNS record, or restart the ingress with --advertise and an address that resolves",
    ),
    # A single burst, such as a port scan, is only a warning.
    "clients-turned-away": Code(
        "error",
        "give these clients a proxy, or let them call through a gateway; if they have one, check their redirection",
    ),
    "called-by-address": Code(
        "error",
        "add this service to networking.transparentProxying.directAccessServices of the caller's Dataplane "
        "(raftmesh dp install --direct-access, or the annotation kuma.io/direct-access-services), or call it by name",
    ),
    "no-ingress": Code("error", "start an ingress in that zone, or an instance in the zone of the callers"),
    "ingress-down": Code(
        "error", "start an ingress in that zone; the log of its runner shows why it stopped"
    ),
    "egress-down": Code(
        "error", "start an egress, and check that the proxies of its zone can reach its address"
    ),
    "ingress-address-conflict": Code(
        "error",
        "start the ingress with raftmesh dp run --proxy-type ingress --advertise HOST:PORT, "
        "using an address that the other zones can reach",
    ),
    "zone-unreachable": Code(
        "error",
        "run raftmesh doctor in that zone, and check that its ingress can be reached at its advertised address; "
        "behind NAT, set that with --advertise",
    ),
    "unknown-destination": Code(
        "error", "correct or remove the outbound, or start the service that it names"
    ),
    "outbound-removed": Code(
        "error",
        "restore the outbound, or let the application call another port; if it needs none, restart the proxy",
    ),
    "route-without-backend": Code(
        "error",
        "correct the route's backendRefs, create the missing backends, or delete the route",
    ),
    "empty-subset": Code(
        "error", "start instances with these tags, or send the calls to a subset that has some"
    ),
    "gateway-closed": Code(
        "error",
        "apply a MeshGateway that selects them, or stop them if the gateway is retired",
    ),
    "no-route": Code("error", "add a rule for these requests to a MeshHTTPRoute"),
    "revoked-caller": Code(
        "warning",
        "stop that instance; if it was revoked by mistake, run raftmesh readmit dataplane",
    ),
    "permission-denied": Code(
        "error",
        "allow the caller with raftmesh mesh allow CALLER --to SERVICE (raftmesh docs howto/allow-only)",
    ),
    "opa-absent": Code(
        "error",
        "install OPA (the package opa of conda-forge, or a release of openpolicyagent.org) in the PATH of raftmesh dp "
        "run or at its --opa-path, and restart it; it is the only runner that starts OPA",
    ),
    "opa-broken": Code("error", "correct the MeshOPA or its Secret; the runner's log has OPA's own messages"),
    "opa-failed": Code(
        "error",
        "see the runner's log; make the Rego faster and free of conflicts, or raise authConfig.timeout",
    ),
    "opa-denied": Code(
        "error", "if the calls are legitimate, allow them in the Rego (raftmesh docs security/end-users)"
    ),
    "certificate-rejected": Code(
        "error",
        "check the CAs with raftmesh mesh status, and the clocks of both hosts; "
        "for an external service, check its `tls`",
    ),
    "handshakes-failing": Code(
        "error",
        "check the listener's hostname, and the names, dates and whole chain of its certificate, such as with curl -v",
    ),
    "tls-mismatch": Code(
        "error",
        "check that the address is that of a TLS server, and add the stricter end's versions and ciphers to the other",
    ),
    "instance-unreachable": Code(
        "error",
        "correct the address in the Dataplane, start its proxy, or let callers reach its port through the firewall; "
        "if connections open and then stall, check the path's MTU",
    ),
    "application-unreachable": Code(
        "error",
        "start the application and let it listen at that address, or set the inbound's serviceAddress and servicePort",
    ),
    "wrong-protocol": Code(
        "error",
        "declare the protocol that the application speaks (appProtocol or kuma.io/protocol), or tcp if its responses "
        "have more than 64 KiB of headers",
    ),
    # At a gateway, only status 431 counts.
    "request-rejected": Code(
        "error",
        "let the caller send valid HTTP; for other protocols and their upgrades, declare the port as tcp",
    ),
    "external-unreachable": Code(
        "error",
        "check that the server is running, its address, and the firewalls on the way",
    ),
    # Also for a mesh name that an application has looked up in vain for 5 s, which kuma-dp does not report.
    "name-not-resolved": Code("error", "correct the host name, or the DNS of the host that connects to it"),
    "passthrough-blocked": Code(
        "error",
        "allow the address in a MeshPassthrough, or declare a MeshExternalService",
    ),
    "destination-not-loaded": Code(
        "error",
        "check that a service has this address, that reachableBackends includes it, and that the proxies are connected",
    ),
    "health-checks-failing": Code("error", "correct the check, or make the application pass it"),
    "instances-ejected": Code(
        "error",
        "find out why they failed in the application's log, or lower maxEjectionPercent; they return after "
        "baseEjectionTime",
    ),
    "circuit-breaker-open": Code("error", "raise its connectionLimits, or make the service respond faster"),
    "tokens-refused": Code(
        "error",
        "compare the issuer, audience and claims of a token with the MeshJWT; callers must pass the token on",
    ),
    "unknown-signing-key": Code(
        "error",
        "add the issuer's present keys to the MeshJWT's jwks; "
        "with jwks.url, publish a new key one cacheDuration before using it",
    ),
    "keys-unavailable": Code(
        "error",
        "check that proxies reach jwks.url, and that jwks.caCert is the CA of that server",
    ),
    "rate-limiter-failed": Code(
        "error",
        "check the rate limit service and its Redis, or raise rateLimitService.timeout",
    ),
    # If a MeshRateLimit and a MeshGlobalRateLimit both apply, the first is named.
    "rate-limited": Code("error", "raise the limit, or make fewer calls"),
    "fault-injected": Code("error", "delete the MeshFaultInjection when the experiment is over"),
    "response-cut": Code("error", "raise the timeout; 0s means no limit"),
    "timeout-too-short": Code("error", "raise the timeout"),
    "slow-application": Code(
        "error",
        "check the load of the application and of its dependencies, or add instances",
    ),
    "no-response": Code(
        "error", "check whether the application or one of its dependencies hangs; see its log"
    ),
    "application-errors": Code("error", _APPLICATION_LOG),
    "grpc-errors": Code("error", _APPLICATION_LOG),
    "application-resets": Code(
        "error",
        "see the application's log, and check that it speaks the protocol that its inbound declares",
    ),
    "calls-failing": Code("error", "watch the calls with raftmesh tap, and see the logs of both proxies"),
    "proxy-not-starting": Code("error", "search the replicas' logs for this proxy and its mesh"),
    "zone-disconnected": Code("error", "check the control planes at both ends, and the zone's token"),
    "caller-isolated": Code(
        "error", "check the routes and the firewall of their hosts, or replace these instances"
    ),
    "slow-network": Code(
        "warning", "check the network between the hosts for loss and delay, and the CPU of both proxies"
    ),
    "endless-redirects": Code(
        "error", "check where the redirects lead; a redirect must not match its own target"
    ),
    "client-errors": Code(
        "error",
        "watch them with raftmesh tap, and check the routes, the callers' credentials and the application's log",
    ),
    "undeclared-port": Code(
        "warning",
        "if these calls are wanted, repeat `raftmesh dp install` on the server with --port PORT/tcp, or with "
        "--exclude-inbound-ports PORT to leave the port unprotected",
    ),
    # It is an error while a caller with a proxy fails.
    "undeclared-address": Code(
        "warning",
        "if the address floats between the service's hosts, list it in `floatingAddresses` of a MeshService (`raftmesh "
        "docs howto/floating-address`); otherwise call the service by its name, or at the address of its Dataplane",
    ),
    "port-not-listening": Code(
        "info",
        "nothing, if the application opens these ports only now and then, as Galera does for a state transfer; "
        "otherwise check its configuration and its log",
    ),
    # After 30 s it becomes a note, for ten minutes.
    "connections-drained": Code(
        "warning",
        "check that the clients have reconnected; raftmesh plan says beforehand whether a change closes connections",
    ),
    "authority-expiring": Code("warning", _ROTATE),
    "admin-ca-expiring": Code("warning", "delete this secret; the control plane creates a new one"),
    "revoked-proxy-connects": Code("warning", "stop that host, or set it up with a new name and token"),
    "join-token-ending": Code(
        "warning",
        "give new hosts another token from raftmesh generate join-token; revoke this one if it is not needed",
    ),
    "token-expiring": Code("warning", _REPLACE),
    "certificate-expiring": Code("warning", _RENEW),
    "replicas-not-spread": Code(
        "warning",
        "provide three nodes in three zones, and move a replica there; see `raftmesh docs kubernetes/operations`",
    ),
    "kubernetes-deletions-held": Code(
        "warning",
        "apply them again, or review and delete them with raftmesh confirm kubernetes",
    ),
    "kubernetes-object-refused": Code(
        "warning",
        "correct or delete it; its last valid version, if any, stays in force",
    ),
    "kubernetes-deleted-in-use": Code("warning", "apply it again, or remove what uses it"),
    "kubernetes-absent": Code(
        "warning",
        "install the CRDs of the chart; the control plane detects them automatically",
    ),
    "kubernetes-unwritable": Code(
        "warning",
        "give the control plane's service account the rights that the chart has",
    ),
    "zone-not-synchronised": Code("warning", "see the zone's status for the resources and the reasons"),
    "zone-not-trusted": Code(
        "warning",
        "run raftmesh mesh trust-zones on Global, or calls between the zones fail",
    ),
    "failover-broken": Code("warning", "run the command that the warning names"),
    "policy-without-mtls": Code("warning", "turn on mTLS with raftmesh mesh init"),
    "denial-of-old-id": Code("warning", "add the client's new SPIFFE ID to `deny`"),
    "policy-at-gateway": Code(
        "warning",
        "gateways accept every client; restrict them with routes or a firewall, or deny the gateway at the services",
    ),
    "denial-in-permissive-mode": Code(
        "warning",
        "make the port strict with `raftmesh mesh tls strict`, or select only other proxies in the denial",
    ),
    "denial-of-external-service": Code(
        "warning",
        "let its callers use a Dataplane with a ZoneEgress listener, which enforces permissions, or set "
        "routing.defaultForbidMeshExternalServiceAccess",
    ),
    "denial-overruled": Code(
        "warning",
        "delete that permission, because a call that no permission allows is denied; or use `deny` in `rules`",
    ),
    "denial-by-label": Code(
        "warning",
        "add the tag to the client's inbounds, or deny its SPIFFE ID with `rules`",
    ),
    "needs-http": Code(
        "warning",
        "select the HTTP ports with sectionName or the tags of listeners, or declare the correct protocol",
    ),
    "other-protocol": Code(
        "warning",
        "use the settings for that protocol, or declare the correct protocol (appProtocol, protocol or "
        "kuma.io/protocol)",
    ),
    "weakens-binding": Code("warning", "remove that setting, or ask an administrator for an exception"),
    "limited-by-binding": Code("warning", "narrow this policy, or ask an administrator for an exception"),
    "late-authorization": Code(
        "warning", "restart these proxies with Envoy 1.40 or newer, and leave filter discovery on"
    ),
    "opa-without-http": Code(
        "warning",
        "declare the protocol if it is HTTP or gRPC, or restrict the port with a MeshTrafficPermission",
    ),
    "proxyless-ignored": Code(
        "warning",
        "use settings that gRPC follows (raftmesh docs traffic/proxyless), or give these workloads a sidecar",
    ),
    "inbound-at-gateway": Code(
        "warning", "select the MeshGateway, and use `to` with `targetRef: {kind: Mesh}`"
    ),
    "no-builtin-gateway": Code("warning", "select the proxies of the destination, and use `rules`"),
    "destination-at-gateway": Code("warning", "use the kind Mesh or MeshHTTPRoute in the entry's targetRef"),
    "gateway-not-covered": Code(
        "warning",
        "a builtin gateway takes these settings from an entry for its MeshHTTPRoute: write one, and set "
        "targetRef.proxyTypes to [Sidecar] here",
    ),
    "tags-of-other-zones": Code(
        "warning",
        "write it on Global, or use `rules` with the SPIFFE IDs of the clients",
    ),
    "idle-at-gateway": Code("warning", "select the gateway's Dataplanes, and set idleTimeout in `rules`"),
    "no-identity": Code("warning", "correct its labels, or the MeshIdentity"),
    "tags-ignored": Code(
        "warning",
        "restart it with a token that has them: raftmesh generate join-token --service SERVICE --label K=V "
        "(for kuma-dp: generate dataplane-token -f FILE)",
    ),
    "resource-ignored": Code(
        "warning",
        "apply the proxy's file, or delete the stored resource and restart the proxy",
    ),
    "collector-needs-mtls": Code(
        "warning",
        "remove that port from the collector's inbounds, and exclude it from redirection (--exclude-inbound-ports); "
        "or declare it as tcp, and select it with a MeshTLS in mode Permissive",
    ),
    # A collector's new address is tried within seconds, also without traffic.
    "telemetry-lost": Code(
        "warning",
        "check that it runs, that the proxies' hosts can reach this address, and that the policy has its protocol; "
        "the runner's log has the details",
    ),
    "log-not-written": Code(
        "warning",
        "start their runners with --access-log-dir, or add the directory to the setting defaults.accessLogDirs",
    ),
    # It disappears within three minutes after the second host's last attempt.
    "proxy-duplicated": Code(
        "warning",
        "stop the second host, or give it its own name and token, before it replaces the first; "
        "if you do not know it, revoke the stolen token (raftmesh docs observability/troubleshooting)",
    ),
    "cache-not-written": Code(
        "warning",
        "free some space, correct the permissions of its directories, or put --state-dir on a persistent volume; "
        "until then it may start with an outdated configuration or token, or not at all",
    ),
    "redirection-broken": Code(
        "error",
        "do this on the proxy's host; the runner's log lists all such problems",
    ),
    "rollout-blocked": Code(
        "warning", "remove the cause and run raftmesh mesh rollout resume, or run raftmesh mesh rollout abort"
    ),
    "rollout-stalled": Code(
        "warning",
        "see raftmesh mesh status; if the proxies that it waits for are gone, run raftmesh mesh skip-proxies",
    ),
    "rollout-paused": Code(
        "warning", "run raftmesh mesh rollout resume or abort; until then, proxies may trust both CAs"
    ),
    "removal-held": Code(
        "warning",
        "restore its connection to the control plane; if it is gone, delete it, or all unreachable ones with "
        "raftmesh confirm unreachable/MESH",
    ),
    "port-conflict": Code(
        "warning",
        "give this instance the ports and protocols of the others, unless it begins a rolling update that changes them",
    ),
    "invalid-service-name": Code(
        "warning",
        "use at most 63 lower-case letters, digits and hyphens, starting with a letter, or write a MeshService "
        "that selects it",
    ),
    "mesh-services-disabled": Code("warning", "set `meshServices: {mode: Exclusive}` in the Mesh"),
    "reachable-services-ignored": Code("warning", "list them in reachableBackends instead"),
    "tags-between-zones": Code(
        "warning", "use a backendRef to a MeshService or MeshMultiZoneService instead"
    ),
    "name-of-zone-service": Code("warning", "select it with `labels: {kuma.io/display-name: NAME}` instead"),
    "invalid-regex": Code("warning", "correct the pattern; Envoy uses the syntax of RE2"),
    "invalid-identity-template": Code("warning", "correct the template"),
    "invalid-trust-bundle": Code("warning", "replace the bundle with a PEM certificate, or remove it"),
    "identities-not-shared": Code("warning", "enable MeshServices in the Mesh"),
    "opa-secret-missing": Code("warning", "create the Secret, or correct its name"),
    "outbound-without-mtls": Code(
        "warning", "give the proxy the certificate that it needs, or remove the outbound"
    ),
    "duplicate-external-service": Code("warning", "rename or delete one of them"),
    "unresolved-reference": Code(
        "warning", "correct the name, create the missing resource, or remove the reference"
    ),
    "selects-no-proxy": Code(
        "warning", "correct its selector, start the proxies that it is for, or delete it"
    ),
    "policy-overridden": Code(
        "warning",
        "change the policy that takes precedence, select the proxies more precisely than it does, or delete this one",
    ),
    "setting-overridden": Code("warning", "change the policy that takes precedence, or remove the setting"),
    "repeats-requests": Code(
        "warning",
        "if that is not intended, add HttpMethodGet to http.retryOn, or list only ConnectFailure and RefusedStream",
    ),
    "cuts-streams": Code("warning", "use 0s for services and routes with streams or long downloads"),
    "timeout-undercut": Code(
        "warning",
        "if one attempt may take that long, raise the perTryTimeout or set it to 0s",
    ),
    "no-proxies": Code("warning", "start a proxy for it, correct its selector, or delete it"),
    "instance-drained": Code("info", "after the maintenance, run `raftmesh dp drain NAME --end`"),
    "inbound-not-ready": Code("warning", "check that the application is running and listening on its port"),
    "proxy-awaited": Code(
        "warning",
        "it may still be serving: check in its runner's log that it reaches the restored control plane",
    ),
    "proxy-offline": Code("warning", "check the log of its runner, or delete it if it is gone"),
    "zone-token-on-proxy": Code(
        "warning",
        "give it a token from raftmesh generate zone-token --scope ingress or egress, and revoke the old one",
    ),
    "unbound-token": Code(
        "warning",
        "restart it with a token from raftmesh generate join-token (for kuma-dp: generate dataplane-token -f FILE), "
        "and only then revoke the old one",
    ),
    "traffic-unknown": Code(
        "unknown",
        "if this persists, check that traffic.enabled is true and that all replicas are running, and restart the "
        "proxies with Envoy 1.38 or newer",
    ),
    # Advice.
    "loads-all": Code(
        "warning",
        "set `networking.outbound.loading: OnDemand` in the Mesh; see `raftmesh docs traffic/on-demand`",
    ),
    "identity-follows-services": Code(
        "warning", "give pods the identities of their ServiceAccounts with raftmesh mesh migrate-identity"
    ),
    "port-names-ignored": Code(
        "warning",
        "declare each port that speaks what its name says, and then set protocolSelection: PortName in the Mesh for "
        "future Services; raftmesh doctor namespace NAME lists all commands",
    ),
    "requests-not-seen": Code("info", "if a port speaks HTTP or gRPC, set its appProtocol to http or grpc"),
    "account-shared": Code("info", "give each workload a ServiceAccount of its own"),
    "plaintext-mesh": Code(
        "warning",
        "enable mTLS (raftmesh docs kuma/mtls), or accept this with the setting defaults.mtls: false",
    ),
    "no-outlier-detection": Code("info", "run raftmesh mesh update-defaults"),
    "ignored-field": Code("info", "correct or remove the field"),
    "selects-by-tag": Code("info", "select Dataplanes by their labels"),
    # It becomes a warning if the failures continue. Attempts that a caller retried do not count.
    "role-moved": Code(
        "info", "nothing after a switchover; if it keeps moving, see the log of the application"
    ),
    "service-tag-taken": Code("info", "remove the label, unless the service has moved out of the mesh"),
    "subset-between-zones": Code("info", "name the same subset in a route on Global"),
    "assigned-zone-unreachable": Code("info", "enable mtls, and run an ingress and an egress in that zone"),
    "ineffective-role": Code("info", "correct the rule, and set access.type to rbac"),
    # Notices in the response to a write.
    "deprecated": Code("warning", "use the replacement that the warning names"),
    "invalid-certificate": Code("warning", "replace it with one whose whole chain is valid"),
    "unused-profile": Code("warning", "give it the name that `raftmesh top` shows for the service"),
    "identity-change": Code("warning", "use raftmesh mesh migrate-identity"),
    "binding-side-effect": Code("warning", "review the selector, and the policies that the warning names"),
    "not-for-kuma-zones": Code("warning", "use a form that Kuma supports, or move these zones to raftmesh"),
    "rate-limit-share-small": Code(
        "warning", "state the same rate for a longer interval, or use a rate limit service"
    ),
    "rate-limits-outdated": Code("warning", "run raftmesh install rate-limits"),
    # The checks of a replica. Each code names a topic, and each message includes its own remedy.
    "settings": Code("error", ""),
    "certificates": Code("error", ""),
    "replicas": Code("error", ""),
    "log": Code("error", ""),
    "authorities": Code("error", ""),
    "open access": Code("warning", ""),
    "localhost": Code("warning", ""),
    "disk": Code("warning", ""),
    "backup": Code("warning", ""),
    "keys": Code("warning", ""),
    "members": Code("warning", ""),
    "upgrade": Code("warning", ""),
    "clock": Code("warning", ""),
    "profile": Code("warning", ""),
    "held changes": Code("warning", ""),
    "mTLS": Code("warning", ""),
    "history": Code("warning", ""),
    "encryption": Code("warning", ""),
    "zones": Code("warning", ""),
    "sizes": Code("warning", ""),
    "tokens": Code("warning", ""),
}
"""The severity and remedy of each problem, the most urgent first. Failing calls can change the severity."""

SECURITY_CODES = frozenset({
    "proxy-duplicated", "proxy-refused", "enrollment-refused", "revoked-proxy-connects", "revoked-caller",
    "unbound-token", "zone-token-on-proxy", "weakens-binding", "redirection-broken", "tokens",
})  # fmt: skip
"""The possible signs of a stolen credential or an evaded policy. Only an administrator can silence them."""
