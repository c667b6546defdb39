"""Who may use which path: one row per route, and the server asks this table before anything else.

The server does not start if a route is missing here (cp/api/app.py), and tests/cp/auth/test_rights.py requests each
route with no token, a weak one and the right one. A row holds for its path as a whole. Rights that depend on the
resource (secrets, roles) are checked by the handler in addition (cp/auth/access.py).

`docs/rights.md` is generated from this table: `python -m cp.auth.rights >docs/rights.md`.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from enum import Enum
from functools import cache


class Right(Enum):
    """What a request requires; the value describes it in the documentation."""

    NOTHING = "nothing: every client may use these"
    JOIN_TOKEN = "a join token, in the body"
    SIGN_IN_CODE = "the code of a sign-in link (`raftmesh gui`), in the body"
    LOGIN = "a login at the provider in `apiServer.authn.oidc`; without this setting the paths answer 404"
    READ = "a user"
    READ_RESOURCES = "a user; for secrets `adminResources`, or a role that may write them"
    WRITE = "a user; for secrets and roles `adminResources`. With `rbac`: a role that may write"
    OPERATE = "`adminResources`, or a role that may write everything"
    METADATA = "`controlPlaneMetadata`, or a role with `VIEW_CONTROL_PLANE_METADATA`"
    VIEW_CONFIG_DUMP = "`viewConfigDump`, or a role with `VIEW_CONFIG_DUMP`"
    VIEW_STATS = "`viewStats`, or a role with `VIEW_STATS`"
    VIEW_CLUSTERS = "`viewClusters`, or a role with `VIEW_CLUSTERS`"
    GENERATE_DATAPLANE_TOKEN = "`generateDpToken`, or a role with `GENERATE_DATAPLANE_TOKEN`"
    GENERATE_USER_TOKEN = (
        "`generateUserToken`, or a role with `GENERATE_USER_TOKEN`; for a group: to be in it"
    )
    GENERATE_ZONE_TOKEN = "`generateZoneToken`, or a role with `GENERATE_ZONE_TOKEN` (`…_CP_TOKEN`)"


GUI = "/gui"
_DATAPLANE = "/meshes/{mesh}/dataplanes/{name}"

# Lines of `VERB path`; "{name}" stands for any part of a path, also for one that has a pattern.
_TABLE = {
    Right.NOTHING: """
        GET /
        GET /healthy
        GET /ready
        GET /gui
        GET /gui/{path}
        GET /login/local
    """,
    Right.JOIN_TOKEN: "POST /cluster/join",
    Right.SIGN_IN_CODE: "POST /login/session",
    Right.LOGIN: """
        POST /login/device
        POST /login/token
    """,
    Right.OPERATE: """
        POST /cluster/transfer-leader
        POST /cluster/members
        POST /cluster/members/{id}/promote
        DELETE /cluster/members/{id}
        POST /cluster/tokens
        POST /cluster/snapshot
        POST /cluster/finish-upgrade
        POST /cluster/discard-unreadable
        POST /cluster/held/confirm
        POST /cluster/mtls-steps/{mesh}/skip
        GET /cluster/backup
        GET /cluster/encryption
        POST /cluster/encryption/rotate
        PUT /zone-links/{zone}/confirmation
        PUT /zone-links/{zone}/allowed-deletions
        PUT /zone-links/{zone}/permissions
        PUT /zone-links/{zone}/takeover
        POST /global-link/check
        PUT /global-link
        DELETE /global-link
        PUT /zone-links/{zone}/copies
        PUT /cluster/id
    """,
    Right.METADATA: """
        GET /config
        GET /config/defaults
        GET /cluster/checks
    """,
    Right.GENERATE_DATAPLANE_TOKEN: """
        POST /tokens/dataplane
        POST /tokens/join
    """,
    Right.GENERATE_USER_TOKEN: "POST /tokens/user",
    Right.GENERATE_ZONE_TOKEN: "POST /tokens/zone",
    Right.VIEW_CONFIG_DUMP: f"""
        GET {_DATAPLANE}/_config
        GET {_DATAPLANE}/_explain
        GET {_DATAPLANE}/xds
        GET /zoneingresses/{{name}}/xds
        GET /zoneegresses/{{name}}/xds
    """,
    Right.VIEW_STATS: f"""
        GET {_DATAPLANE}/stats
        GET /zoneingresses/{{name}}/stats
        GET /zoneegresses/{{name}}/stats
    """,
    Right.VIEW_CLUSTERS: f"""
        GET {_DATAPLANE}/clusters
        GET /zoneingresses/{{name}}/clusters
        GET /zoneegresses/{{name}}/clusters
    """,
    Right.WRITE: """
        POST /transactions
        POST /tokens/revocations
        PUT /{plural}/{name}
        DELETE /{plural}/{name}
        PUT /meshes/{mesh}/{plural}/{name}
        DELETE /meshes/{mesh}/{plural}/{name}
    """,
    Right.READ_RESOURCES: """
        GET /{plural}
        GET /{plural}/{name}
        GET /meshes/{mesh}/{plural}
        GET /meshes/{mesh}/{plural}/{name}
        GET /_kri/{kri}
        GET /history
        GET /history/commits
        GET /history/diff
        GET /history/rollback
        GET /_inventory
    """,
    Right.READ: f"""
        GET /metrics
        GET /consistent
        GET /policies
        GET /_resources
        GET /openapi.json
        GET /docs
        GET /who-am-i
        POST /login/links
        POST /logout
        GET /cluster
        GET /cluster/progress
        GET /cluster/held
        GET /cluster/mtls-steps/{{mesh}}
        GET /global-link
        GET /zone-links
        GET /zone-links/{{zone}}
        GET /xds/streams
        GET /traffic
        GET /traffic/calls
        GET /traffic/suggestions
        GET /global-insight
        GET /global-insights
        GET /topology
        GET /expirations
        GET /troubles
        GET /troubles/handshakes
        GET /history/summary
        GET /_rights
        GET /_schemas/{{kind}}
        GET /service-insights
        GET /{{plural}}+insights
        GET /{{plural}}+insights/{{name}}
        GET /{{plural}}/_overview
        GET /{{plural}}/{{name}}/_overview
        GET /meshes/{{mesh}}/service-insights
        GET /meshes/{{mesh}}/service-insights/{{service}}
        GET /meshes/{{mesh}}/{{plural}}+insights
        GET /meshes/{{mesh}}/{{plural}}+insights/{{name}}
        GET /meshes/{{mesh}}/{{plural}}/_overview
        GET /meshes/{{mesh}}/{{plural}}/{{name}}/_overview
        GET /meshes/{{mesh}}/{{plural}}/{{name}}/dataplanes
        GET /meshes/{{mesh}}/{{plural}}/{{name}}/_hostnames
        GET /meshes/{{mesh}}/{{plural}}/{{name}}/_resources/dataplanes
        GET /meshes/{{mesh}}/meshservices/{{name}}/_dataplanes
        GET /meshes/{{mesh}}/meshgateways/{{name}}/_rules
        GET /meshes/{{mesh}}/meshgateways/{{name}}/dataplanes
        GET {_DATAPLANE}/_rules
        GET {_DATAPLANE}/_values
        GET {_DATAPLANE}/_layout
        GET {_DATAPLANE}/_policies
        GET {_DATAPLANE}/policies
        GET {_DATAPLANE}/rules
        GET {_DATAPLANE}/_inbounds/{{inbound}}/_policies
        GET {_DATAPLANE}/_outbounds/{{outbound}}/_policies
        GET {_DATAPLANE}/_outbounds/{{outbound}}/_routes
        GET {_DATAPLANE}/_outbounds/{{outbound}}/_routes/{{route}}/_policies
    """,
}

RIGHTS: dict[tuple[str, str], Right] = {
    (line.split()[0], line.split()[1]): right
    for right, lines in _TABLE.items()
    for line in lines.strip().splitlines()
}

# Other listeners: (port, what, requirement).
OTHER_PORTS = (
    (
        "5676",
        "where the metrics of proxies are, for Prometheus",
        "nothing, as in Kuma; `monitoringAssignmentServer.interface` limits who can connect",
    ),
    ("5678", "`POST /bootstrap`", "a dataplane or zone token"),
    ("5678", "`POST /tokens/renewal`", "a dataplane or zone token"),
    ("5678", "`POST /runner/report`", "the proxy's token, and the secret of the runner of its Envoy"),
    ("5678", "`POST /tokens/enrollment`", "a join token of proxies"),
    ("5678", "aggregated discovery (xDS), both protocols", "a dataplane or zone token, for the whole stream"),
    ("5678", "load reports (LRS)", "a dataplane token, for the whole stream"),
    ("5678", "health discovery (HDS)", "a dataplane or zone token, for the whole stream"),
    (
        "5680",
        "`/healthy`, `/ready`, `/consistent`, `/metrics`",
        "nothing; the port listens on localhost unless `diagnostics.interface` is set",
    ),
    ("5683", "traffic between replicas", "a certificate of the cluster"),
    (
        "5685",
        "control planes of zones, with `mode: global`",
        "a zone token with the scope `cp`; none for the names that `raftmesh zone allow` has exempted",
    ),
)


@cache  # the number of routes is fixed
def pattern_free(path: str) -> str:
    """A route's path without the patterns of its parts: `/{plural:zones}` is `/{plural}`."""
    parts = path.split("{")
    return parts[0] + "".join(
        "{" + inside.partition(":")[0] + "}" + after
        for inside, _, after in (part.partition("}") for part in parts[1:])
    )


def page() -> Iterator[str]:
    """The lines of docs/rights.md."""
    yield "# Who may use which path"
    yield ""
    yield "Generated from the table in `cp/auth/rights.py`, by which the server authorises each request. *A user* is a"
    yield "client that sends a user token, a client certificate, or the local token of the replica"
    yield "([api.md](api.md)). With `apiServer.authn.openToNetwork: true`, every client counts as a user. Names such as"
    yield "`adminResources` are lists of users and groups in `access.static`."
    for right, lines in _TABLE.items():
        yield ""
        yield f"**{right.value[0].upper()}{right.value[1:]}**"
        yield ""
        yield from (f"- `{line.strip()}`" for line in lines.strip().splitlines())
    yield ""
    yield "| other ports | what | needs |"
    yield "|---|---|---|"
    yield from (f"| {port} | {what} | {needs} |" for port, what, needs in OTHER_PORTS)


if __name__ == "__main__":
    sys.stdout.write("\n".join(page()) + "\n")
