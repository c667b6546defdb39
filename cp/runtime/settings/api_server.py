"""The settings of the HTTP API: its ports, authentication and rights."""

from typing import Annotated, Literal

from msgspec import Meta

from cp.runtime.settings.section import Count, Duration, Limits, Port, Secret, Section, TlsVersion
from mesh.limits import DEFAULT_BUDGET_MIB


class Http(Section, frozen=True):
    """The API's plain HTTP port.

    Attributes:
        interface: The IP address to listen on. `auto` means 127.0.0.1 in the strict security profile, and 0.0.0.0
            otherwise.
    """

    enabled: bool = True
    interface: str = "auto"
    port: Port = 5681

    def host(self, *, is_strict: bool) -> str:
        """Return the address to listen on."""
        if self.interface != "auto":
            return self.interface
        return "127.0.0.1" if is_strict else "0.0.0.0"


class Https(Section, frozen=True):
    """The API's HTTPS port.

    Attributes:
        interface: The IP address to listen on. If empty, all addresses of IPv4 and IPv6.
        require_client_cert: Whether to refuse clients that present no certificate trusted by
            `apiServer.auth.clientCertsDir`.
    """

    enabled: bool = True
    interface: str = ""
    port: Port = 5682
    tls_cert_file: str = ""
    tls_key_file: str = ""
    tls_min_version: TlsVersion = ""
    tls_max_version: TlsVersion = ""
    tls_cipher_suites: tuple[str, ...] = ()
    require_client_cert: bool = False


class PublicKey(Section, frozen=True):
    """A public key that verifies tokens which were signed outside the control plane.

    Attributes:
        kid: The key ID, by which tokens refer to this key.
        mesh: The mesh whose tokens this key verifies. It applies only to dataplane tokens.
        key: The public key (PEM).
        key_file: A file with the public key, as an alternative to `key`.
    """

    kid: str = ""
    mesh: str = ""
    key: str = ""
    key_file: str = ""


class Validator(Section, frozen=True):
    """The keys with which the signatures of these tokens are verified.

    Attributes:
        use_secrets: Whether to accept tokens that were signed with a signing key which the control plane stores.
        public_keys: Additional public keys whose tokens are accepted.
    """

    use_secrets: bool = True
    public_keys: tuple[PublicKey, ...] = ()


class TokenAuth(Section, frozen=True):
    """The issuing and verification of user tokens.

    Attributes:
        bootstrap_admin_token: Whether to keep an administrator's token in the GlobalSecret `admin-user-token`.
        enable_issuer: Whether the API issues user tokens.
    """

    bootstrap_admin_token: bool = True
    enable_issuer: bool = True
    validator: Validator = Validator()


class LoginMapping(Section, frozen=True):
    """A rule that lets one of the provider's users or groups log in. Set exactly one of `group` and `user`.

    Attributes:
        group: The name of a group at the provider, whose members may log in.
        user: The name of a user at the provider, who may log in.
        member_of: The raftmesh groups that the tokens of these users get.
    """

    group: str = ""
    user: str = ""
    member_of: tuple[str, ...] = ()


class Oidc(Section, frozen=True):
    """The OpenID Connect provider that `raftmesh login` uses (docs/security/tokens.md).

    Attributes:
        issuer: The provider's URL. If empty, logins are disabled.
        client_id: The ID of an OAuth client that may use the device flow.
        client_secret: The secret of that client. Leave it empty for a public client.
        ca_cert_file: The file with the CA certificates that verify the provider. If empty, the system's CAs are used.
        scopes: The scopes to request in addition to `openid`.
        username_claim: The claim that contains the user's name. Choose one that users cannot change.
        groups_claim: The claim that lists the user's groups.
        mappings: The rules that say who may log in, and which groups they get.
        token_lifetime: How long the token that a login issues is valid.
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
    """The authentication of API clients.

    Attributes:
        type: How clients authenticate. With `adminClientCerts`, a client certificate on the HTTPS port identifies a
            user.
        localhost_is_admin: Whether requests to the HTTP port from a loopback address have all rights without a token,
            as in Kuma. This is unsafe, because every local user and every relay on the host can send such requests.
        open_to_network: Whether every client that can reach the API may read and write without a token, as in Kuma.
        host_names: Additional host names of this control plane that requests without a token may use. Any other
            name with a dot is refused, because a web page could point its own name at this host (DNS rebinding).
    """

    type: Literal["tokens", "adminClientCerts"] = "tokens"
    localhost_is_admin: bool = False
    open_to_network: bool = False
    host_names: tuple[str, ...] = ()
    tokens: TokenAuth = TokenAuth()
    oidc: Oidc = Oidc()


class ApiAuth(Section, frozen=True):
    """The client certificates that the API trusts.

    Attributes:
        client_certs_dir: The directory with the client certificates that the HTTPS port trusts, as PEM files named
            `*.pem` or `*.crt`.
    """

    client_certs_dir: str = ""


class Gui(Section, frozen=True):
    """The web UI.

    Attributes:
        enabled: Whether the API serves the web UI.
        root_url: The public URL of the web UI, if it is behind a reverse proxy.
        base_path: The path at which the web UI is served, below `apiServer.basePath`.
    """

    enabled: bool = True
    root_url: str = ""
    base_path: str = "/gui"


class ApiLimits(Limits, frozen=True):
    """Limits for API clients. They apply to each worker process (docs/operations/limits.md).

    Attributes:
        body_timeout: How long a client may take to send the request body.
    """

    connections_per_address: Count = 4_000
    idle_timeout: Duration = 120.0
    body_timeout: Duration = 10.0


class ApiServer(Section, frozen=True):
    """The HTTP API.

    Attributes:
        read_only: Whether the API refuses to write resources.
        cors_allowed_domains: Regular expressions for the origins whose web pages may call the API (CORS). A dot without
            a quantifier matches only a dot.
        base_path: The prefix of all API paths.
        root_url: The public URL of the API, which is used for links in responses.
    """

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
    """The users and groups that have one right.

    Attributes:
        users: The names of the users who have this right.
        groups: The groups whose members have this right.
    """

    users: tuple[str, ...] = ()
    groups: tuple[str, ...] = ()


_ADMINS = Subjects(users=("mesh-system:admin",), groups=("mesh-system:admin",))
_EVERYONE = Subjects(groups=("mesh-system:unauthenticated", "mesh-system:authenticated"))


class StaticAccess(Section, frozen=True):
    """The users and groups that have each right with `access.type: static` (docs/reference/rights.md).

    Attributes:
        admin_resources: The right to read and write secrets, and to operate the cluster.
        generate_dp_token: The right to generate dataplane tokens.
        generate_user_token: The right to generate user tokens.
        generate_zone_token: The right to generate zone tokens.
        view_config_dump: The right to read the config dump of a proxy's Envoy.
        view_stats: The right to read the statistics of a proxy's Envoy.
        view_clusters: The right to read the clusters of a proxy's Envoy.
        control_plane_metadata: The right to read the control plane's settings.
        tap: The right to watch a service's live requests with `raftmesh tap`.
    """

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
    """Limits on the tokens that users other than administrators issue (docs/security/tokens.md).

    Attributes:
        lifetime: The longest lifetime that such a user may give a token.
        per_user: The maximum number of unrevoked tokens that one such user may have issued.
    """

    lifetime: Annotated[float, Meta(ge=1, extra={"duration": True})] = 30 * 86_400.0
    per_user: Count = 5_000


class Access(Section, frozen=True):
    """The authorization of users, and limits on how they can affect each other.

    Attributes:
        type: The source of rights: `static` for `access.static`, or `rbac` for AccessRoles (docs/reference/rights.md).
        owner_budget_mib: The estimated memory, in MiB, that a namespace, service owner or mesh owner may add to another
            owner's proxy (docs/howto/share-a-cluster.md).
        ports_per_namespace: The maximum number of service ports that a namespace may have in one mesh. It applies only
            in the strict security profile.
        trusted_domains: The domains in which any user may name the endpoints of an external service without verified
            TLS; `*` means all. It applies only in the strict security profile. List only domains whose DNS records no
            tenant controls.
    """

    type: Literal["static", "rbac"] = "static"
    static: StaticAccess = StaticAccess()
    token_limits: TokenLimits = TokenLimits()
    owner_budget_mib: Count = DEFAULT_BUDGET_MIB
    ports_per_namespace: Count = 2_000
    trusted_domains: tuple[str, ...] = ()
