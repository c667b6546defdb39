"""The page of the rights that the routes of the API require."""

from cp.auth.rights import Right, Scope
from scripts.reference.routes import all_routes

_INTRODUCTION = """\
# Who may use which path

The server authorizes each request by the right that its route declares. *A user* is a
client that sends a user token, a client certificate, or the local token of the replica
([api.md](../interfaces/api.md)). With `apiServer.authn.openToNetwork: true`, every client counts as a user. Names
such as `adminResources` are lists of users and groups in `access.static`. A user from whom
[other meshes are hidden](../security/roles.md#hide-other-meshes) can only use the public paths,
and those marked with †."""

# Other listeners: (port, what, requirement).
OTHER_PORTS = (
    (
        "5676",
        "where the metrics of proxies are, for Prometheus",
        "a user, such as one with the role `prometheus`",
    ),
    ("5678", "`POST /bootstrap`", "a dataplane or zone token"),
    ("5678", "`POST /tokens/renewal`", "a dataplane or zone token"),
    ("5678", "`POST /runner/report`", "the proxy's token, and the secret of the runner of its Envoy"),
    ("5678", "`POST /tokens/enrollment`", "a join token of proxies"),
    ("5678", "aggregated discovery (xDS), both protocols", "a dataplane or zone token, for the whole stream"),
    ("5678", "reports of traffic (OTLP)", "the token of the proxy that the call names"),
    ("5678", "load reports (LRS)", "a dataplane token, for the whole stream"),
    ("5678", "health discovery (HDS)", "a dataplane or zone token, for the whole stream"),
    (
        "5680",
        "`/healthy`, `/ready`, `/consistent`, `/metrics`, `/replicas`",
        "nothing; the port listens on localhost unless `diagnostics.interface` is set",
    ),
    ("5683", "traffic between replicas", "a certificate of the cluster"),
    (
        "5685",
        "control planes of zones, with `mode: global`",
        "a zone token with the scope `cp`; none for the names that `raftmesh zone allow` has exempted",
    ),
)


def page() -> list[str]:
    """Return the paragraphs of docs/reference/rights.md."""
    paragraphs = [_INTRODUCTION]
    scoped = {(route.template, route.method) for route in all_routes() if route.scope is not Scope.CLUSTER}
    for right in Right:
        endpoints = {(route.template, route.method) for route in all_routes() if route.right is right}
        paragraphs.append(f"**{right.value[0].upper()}{right.value[1:]}**")
        paragraphs.append(
            "\n".join(
                f"- `{method} {path}`" + " †" * ((path, method) in scoped)
                for path, method in sorted(endpoints)
            )
        )
    rows = [f"| {port} | {what} | {needs} |" for port, what, needs in OTHER_PORTS]
    return [*paragraphs, "\n".join(["| other ports | what | needs |", "|---|---|---|", *rows])]
