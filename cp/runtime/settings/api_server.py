"""The settings of the HTTP API: its ports, authentication and rights."""

from __future__ import annotations

from typing import Annotated, Literal

from msgspec import Meta

from cp.runtime.settings.section import Count, Duration, Limits, Port, Secret, Section, TlsVersion
from mesh.limits import DEFAULT_BUDGET_MIB


class Http(Section, frozen=True):
    """interface: the address to listen on; `auto` is 127.0.0.1 in the strict security profile, and else 0.0.0.0."""

    enabled: bool = True
    interface: str = "auto"
    port: Port = 5681

    def host(self, *, is_strict: bool) -> str:
        """Return the address to listen on."""
        if self.interface != "auto":
            return self.interface
        return "127.0.0.1" if is_strict else "0.0.0.0"


class Https(Section, frozen=True):
    """require_client_cert: refuse clients without a certificate of `apiServer.auth.clientCertsDir`."""

    enabled: bool = True
    interface: str = "0.0.0.0"
    port: Port = 5682
    tls_cert_file: str = ""
    tls_key_file: str = ""
    tls_min_version: TlsVersion = ""
    tls_max_version: TlsVersion = ""
    tls_cipher_suites: tuple[str, ...] = ()
    require_client_cert: bool = False


class PublicKey(Section, frozen=True):
    """kid: the id by which tokens name the key. mesh: for tokens of Dataplanes, their mesh. key: as PEM. key_file:
    instead of `key`."""

    kid: str = ""
    mesh: str = ""
    key: str = ""
    key_file: str = ""


class Validator(Section, frozen=True):
    """use_secrets: accept tokens that a stored signing key has signed. public_keys: accept those of these keys,
    too."""

    use_secrets: bool = True
    public_keys: tuple[PublicKey, ...] = ()


class TokenAuth(Section, frozen=True):
    """bootstrap_admin_token: keep a token of an administrator in the GlobalSecret `admin-user-token`.
    enable_issuer: whether the API issues user tokens."""

    bootstrap_admin_token: bool = True
    enable_issuer: bool = True
    validator: Validator = Validator()


class LoginMapping(Section, frozen=True):
    """group, user: one of them, as the provider names it. member_of: the groups that its tokens get."""

    group: str = ""
    user: str = ""
    member_of: tuple[str, ...] = ()


class Oidc(Section, frozen=True):
    """The OpenID Connect provider of `raftmesh login` (docs/security/tokens.md).

    issuer: its URL; "": no logins. client_id: of a client that may use the device flow. client_secret: "" for a
    public client. ca_cert_file: "" for the system's CAs. scopes: asked for besides `openid`. username_claim:
    one that users cannot change. groups_claim: lists the user's groups. mappings: who may log in, and with which
    groups. token_lifetime: of the token that a login gives.
    """

    issuer: str = ""
    client_id: str = ""
    client_secret: Secret = ""
    ca_cert_file: str = ""
    scopes: tuple[str, ...] = ("email",)
    username_claim: str = "email"
    groups_claim: str = "groups"
    mappings: tuple[LoginMapping, ...] = ()
    token_lifetime: Annotated[float, Meta(ge=60, le=24 * 3600, extra={"duration": True})] = 3600.0


class ApiAuthn(Section, frozen=True):
    """open_to_network: all clients that can reach the API may read and write without a token, as in Kuma.
    host_names: further names of this control plane, for requests without a token (docs/adr/0027). type: how clients
    authenticate. localhost_is_admin: requests to the HTTP port from a loopback address have all rights without a token,
    as in Kuma; unsafe, since every local user and every relay on the machine can send them (docs/adr/0060)."""

    type: Literal["tokens", "adminClientCerts"] = "tokens"
    localhost_is_admin: bool = False
    open_to_network: bool = False
    host_names: tuple[str, ...] = ()
    tokens: TokenAuth = TokenAuth()
    oidc: Oidc = Oidc()


class ApiAuth(Section, frozen=True):
    """client_certs_dir: a folder with the certificates (PEM) of clients that the API over TLS trusts."""

    client_certs_dir: str = ""


class Gui(Section, frozen=True):
    """root_url: the public URL of the web page, behind a reverse proxy. base_path: where it is served."""

    enabled: bool = True
    root_url: str = ""
    base_path: str = "/gui"


class ApiLimits(Limits, frozen=True):
    """body_timeout: for the body of a request."""

    connections_per_address: Count = 4_000
    idle_timeout: Duration = 120.0
    body_timeout: Duration = 10.0


class ApiServer(Section, frozen=True):
    """read_only: refuse writes of resources. cors_allowed_domains: patterns of the origins whose pages may use the
    API. base_path: the prefix of all paths. root_url: the public URL of the API, for links in responses."""

    read_only: bool = False
    cors_allowed_domains: tuple[str, ...] = ()
    base_path: str = "/"
    root_url: str = ""
    http: Http = Http()
    https: Https = Https()
    auth: ApiAuth = ApiAuth()
    authn: ApiAuthn = ApiAuthn()
    gui: Gui = Gui()
    limits: ApiLimits = ApiLimits()


class Subjects(Section, frozen=True):
    """users: those who have this right (docs/reference/rights.md). groups: those whose members have it."""

    users: tuple[str, ...] = ()
    groups: tuple[str, ...] = ()


_ADMINS = Subjects(users=("mesh-system:admin",), groups=("mesh-system:admin",))
_EVERYONE = Subjects(groups=("mesh-system:unauthenticated", "mesh-system:authenticated"))


class StaticAccess(Section, frozen=True):
    admin_resources: Subjects = _ADMINS
    generate_dp_token: Subjects = _ADMINS
    generate_user_token: Subjects = _ADMINS
    generate_zone_token: Subjects = _ADMINS
    view_config_dump: Subjects = _EVERYONE
    view_stats: Subjects = _EVERYONE
    view_clusters: Subjects = _EVERYONE
    control_plane_metadata: Subjects = _EVERYONE
    tap: Subjects = _ADMINS


class TokenLimits(Section, frozen=True):
    """Limits for users other than administrators (docs/security/tokens.md).

    lifetime: the longest that such a user may give a token. per_user: how many unrevoked tokens one may have issued.
    """

    lifetime: Annotated[float, Meta(ge=1, extra={"duration": True})] = 30 * 86_400.0
    per_user: Count = 5_000


class Access(Section, frozen=True):
    """type: whether rights come from `access.static`, or from AccessRoles (docs/reference/rights.md).

    owner_budget_mib: the estimated memory that a namespace, service owner or mesh owner may add to another owner's
    proxy (docs/security/confinement.md).
    ports_per_namespace: in the strict profile, the most service ports that a namespace may have in one mesh.
    trusted_domains: in the strict profile, the domains in which any user may name the endpoints of an external service
    without verified TLS; `*` for all. List only those whose DNS records no tenant controls.
    """

    type: Literal["static", "rbac"] = "static"
    static: StaticAccess = StaticAccess()
    token_limits: TokenLimits = TokenLimits()
    owner_budget_mib: Count = DEFAULT_BUDGET_MIB
    ports_per_namespace: Count = 2_000
    trusted_domains: tuple[str, ...] = ()
