"""Summarize the access that the settings and roles give to whole classes of clients, such as anonymous ones.

The control plane logs this summary at each start, and `raftmesh doctor` shows it.
"""

import logging
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from cp.auth import roles
from cp.auth.users import AUTHENTICATED, UNAUTHENTICATED, User
from cp.runtime.settings.schema import Config
from cp.runtime.settings.security_profile import writes_need_role
from mesh.proxies.coverage import has_mesh_ca
from mesh.reader import Reader
from raftmesh_api.transport.urls import is_loopback

# Rights that only administrators have by default, with what they permit.
_RESTRICTED = {
    "admin_resources": ("adminResources", "read and write secrets, and operate the cluster"),
    "generate_dp_token": ("generateDpToken", "generate proxies' tokens"),
    "generate_user_token": ("generateUserToken", "generate users' tokens"),
    "generate_zone_token": ("generateZoneToken", "generate zones' tokens"),
}


class Grant(NamedTuple):
    """Access that a whole class of clients has, without having been authorized individually.

    Attributes:
        who: The clients, in words, such as "every proxy".
        what: The actions that they may take, and the setting that allows them.
        is_risky: Whether untrusted clients can thereby change the mesh, or read more than its state.
    """

    who: str
    what: str
    is_risky: bool = False


def grants(config: Config, reader: Reader) -> Iterator[Grant]:
    """Yield each permission that the settings or roles give to a whole class of clients, such as every proxy."""
    yield from _to_api_clients(config)
    yield from _to_proxies(config)
    yield from _to_policy_authors(config)
    yield from _to_monitoring_clients(config)
    if config.mode == "global":
        yield from _by_shared_cas(reader)
    if config.access.type == "rbac":
        yield from _by_role(reader)
    else:
        yield from _by_settings(config, reader)


def _to_api_clients(config: Config) -> Iterator[Grant]:
    authn = config.api_server.authn
    if authn.open_to_network:
        what = "read and write everything except secrets, roles and tokens (apiServer.authn.openToNetwork is true)"
        yield Grant("every client", what, is_risky=True)
    else:
        what = "only use /, /healthy, /ready, the web UI's static files, and join tokens"
        yield Grant("clients without a token or client certificate", what)
    if authn.oidc.issuer:
        yield Grant("people in apiServer.authn.oidc.mappings", f"log in at {authn.oidc.issuer}")
    if authn.localhost_is_admin:
        what = "do everything on the HTTP port (apiServer.authn.localhostIsAdmin is true)"
        yield Grant("every user, proxy and tunnel on the replica's host", what)


def _to_proxies(config: Config) -> Iterator[Grant]:
    dp_authn = config.dp_server.authn
    for name, authentication in (("dpProxy", dp_authn.dp_proxy), ("zoneProxy", dp_authn.zone_proxy)):
        if authentication.type == "none":
            what = f"connect as any proxy (dpServer.authn.{name}.type is none)"
            yield Grant("every client", what, is_risky=True)
    if dp_authn.dp_proxy.token_binding == "none":
        what = (
            "claim any service that its token does not forbid (dpServer.authn.dpProxy.tokenBinding is none)"
        )
        yield Grant("every proxy", what)
    if config.dp_server.local_addresses == "always":
        yield Grant("every proxy", "register a loopback address (dpServer.localAddresses is always)")
    if "*" in config.runtime.kubernetes.zone_proxy_namespaces:
        remedy = "replace * in runtime.kubernetes.zoneProxyNamespaces with the namespaces that you trust"
        yield Grant(
            "every namespace",
            f"run an egress, and get the keys of external services ({remedy})",
            is_risky=True,
        )


def _to_policy_authors(config: Config) -> Iterator[Grant]:
    if "*" in config.runtime.kubernetes.trusted_namespaces:
        remedy = "replace * in runtime.kubernetes.trustedNamespaces with the namespaces that you trust"
        what = f"patch its proxies, and route or log its callers' requests anywhere ({remedy})"
        yield Grant("every namespace", what, is_risky=True)
    if "/" in config.defaults.access_log_dirs:
        yield Grant(
            "authors of policies", "write to any file on the hosts of proxies (defaults.accessLogDirs)"
        )


def _to_monitoring_clients(config: Config) -> Iterator[Grant]:
    if not is_loopback(config.diagnostics.interface):
        what = f"read metrics (diagnostics.interface is {config.diagnostics.interface})"
        yield Grant("every client", what)
    prometheus = config.monitoring_assignment_server
    is_open = config.api_server.authn.open_to_network and not is_loopback(prometheus.interface)
    if config.mode == "zone" and prometheus.enabled and is_open:
        what = (
            f"read where the metrics of proxies are, on port {prometheus.port} (monitoringAssignmentServer)"
        )
        yield Grant("every client", what)


def _by_shared_cas(reader: Reader) -> Iterator[Grant]:
    if count := sum(has_mesh_ca(reader, mesh.name) for mesh in reader.list("Mesh")):
        meshes = "the mesh" if count == 1 else f"the {count} meshes"
        remedy = "`raftmesh mesh migrate-identity` gives each zone a CA of its own"
        yield Grant("every zone", f"issue any identity of {meshes} with Mesh.mtls ({remedy})")


def _by_settings(config: Config, reader: Reader) -> Iterator[Grant]:
    if not writes_need_role(config, reader):
        remedy = "generate tokens with --role, and use the strict security profile"
        yield Grant("users without a role", f"write and delete every Mesh, Dataplane and policy ({remedy})")
    for field, (setting, what) in _RESTRICTED.items():
        groups = getattr(config.access.static, field).groups
        everybody = UNAUTHENTICATED in groups and config.api_server.authn.open_to_network
        if everybody or AUTHENTICATED in groups:
            who = "every client" if everybody else "every user with a token"
            yield Grant(who, f"{what} (access.static.{setting})", is_risky=True)


def _by_role(reader: Reader) -> Iterator[Grant]:
    if roles.may_everything(roles.rules_of(reader, User("", (AUTHENTICATED,)))):
        remedy = "see `raftmesh get access-role-bindings`"
        what = f"write everything (an AccessRoleBinding of the group {AUTHENTICATED} grants it; {remedy})"
        yield Grant("every user with a token", what, is_risky=True)


def summary(granted: Iterable[Grant]) -> str:
    """Format the permissions of whole classes of clients as one log line: "open access: X may Y; …"."""
    return "open access: " + "; ".join(f"{grant.who} may {grant.what}" for grant in granted)


def log_level(granted: Iterable[Grant]) -> int:
    """Return the level at which to log the summary of open access: WARNING if any of it is risky, otherwise INFO."""
    return logging.WARNING if any(grant.is_risky for grant in granted) else logging.INFO
