"""MeshJWT: verifies the tokens of end users, and allows requests by claim, method and path.

One policy does both, because one that only verifies would let requests without a token pass. It has no `deny`, because
the denial of a path fails open for each spelling that the application treats as equal. Symmetric keys are refused,
because each reader of a proxy's configuration could issue tokens. An invalid key set is refused, because Envoy would
keep the listener without the policy. Each proxy fetches keys itself, so the control plane calls no URL that users
choose. Envoy's cache of verified tokens is off, so each request is checked against the present keys.
"""

from collections.abc import Iterator, Sequence
from typing import Annotated, Literal
from urllib.parse import urlsplit

import msgspec
from msgspec import Meta

from mesh.errors import FieldError
from mesh.formats import pem
from mesh.kinds import policy_checks
from mesh.kinds.base import Credential, Duration, Model, PolicyKind, Url, default
from mesh.kinds.checks import Errors
from mesh.kinds.policy_structs import TargetRef
from mesh.kinds.security import jwks
from mesh.reader import Reader
from mesh.resource import Resource
from raftmesh_api.transport.urls import is_confidential

Text = Annotated[str, Meta(min_length=1, max_length=512)]
Method = Literal["CONNECT", "DELETE", "GET", "HEAD", "OPTIONS", "PATCH", "POST", "PUT", "TRACE"]

AMBIGUOUS_IN_PATHS = ("/..", "%2e", "%2f", "%5c", "%25", "\\")
"""Substrings with which an application may resolve a path to a different one. No path condition matches them."""

_RESERVED_HEADERS = ("x-envoy-", "x-forwarded-", "x-kuma-", "x-request-id")
_CACHE_NS_MIN, _CACHE_NS_MAX = 10**9, 24 * 3600 * 10**9


class Jwks(Model):
    """The issuer's public keys, as a JSON Web Key Set. Set either `inline` or `url`.

    Attributes:
        inline: The key set itself, as JSON text.
        url: The URL from which each proxy fetches the key set. It must use `https`, or `http` on the loopback address.
        ca_cert: The CA certificates, in PEM, that verify the server at `url`. By default, those of the proxy's host.
        cache_duration: The time after which the keys are fetched again, from 1s to 24h. By default, 5m.
    """

    inline: Annotated[Credential, Meta(max_length=65_536)] | None = None
    url: Annotated[Url, Meta(max_length=2048, pattern=r"^[!-~]*$")] | None = None
    ca_cert: Annotated[str, Meta(max_length=65_536)] | None = None
    cache_duration: Duration | None = None


class ClaimToHeader(Model):
    """A claim that is passed to the application in a request header.

    Attributes:
        claim: The claim's name. Dots separate the names of nested objects.
        header: The header's name, which must begin with `x-`. A value that the client has sent in it is removed.
    """

    claim: Text
    header: Annotated[str, Meta(max_length=256, pattern=r"^x-[a-z0-9-]+$")]


class Provider(Model):
    """An issuer whose tokens are accepted.

    Attributes:
        issuer: The value that a token's `iss` claim must have.
        audiences: The accepted audiences. A token's `aud` claim must contain at least one of them.
        forward_token: Whether the `Authorization` header is passed on to the application. By default, true.
    """

    issuer: Text
    audiences: Annotated[tuple[Text, ...], Meta(min_length=1, max_length=16)]
    jwks: Jwks
    forward_token: bool | None = None
    claims_to_headers: Annotated[tuple[ClaimToHeader, ...], Meta(max_length=16)] | None = None


class Claim(Model):
    """A condition on a claim of the token.

    Attributes:
        name: The claim's name.
        values: The accepted values. The claim must be one of these strings or Booleans, or a list that contains one.
            The claims `scope` and `scp` are read as lists of words.
        within: For a nested claim, the names of the objects that contain it, outermost first.
    """

    name: Text
    values: Annotated[tuple[Text, ...], Meta(min_length=1, max_length=32)]
    within: Annotated[tuple[Text, ...], Meta(max_length=4)] | None = None


class PathMatch(Model):
    """A condition on the request path, without the query string.

    Attributes:
        value: The path or prefix to match, beginning with `/`.
        type: How the path is matched. `PathPrefix` matches whole segments: `/v1` matches `/v1/users`, but not `/v10`.
    """

    value: Annotated[str, Meta(max_length=1024, pattern=r"^/[!-~]*$")]
    type: Literal["Exact", "PathPrefix"] = default("PathPrefix")


class Allow(Model):
    """A set of allowed requests. All conditions that are set must hold.

    Attributes:
        methods: The HTTP methods, of which the request must have one.
        paths: The path conditions, of which at least one must match.
        claims: The claim conditions, all of which must match.
        anonymous: Whether these requests are allowed without a token. It cannot be true together with `claims`.
    """

    methods: Annotated[tuple[Method, ...], Meta(min_length=1, max_length=9)] | None = None
    paths: Annotated[tuple[PathMatch, ...], Meta(min_length=1, max_length=16)] | None = None
    claims: Annotated[tuple[Claim, ...], Meta(min_length=1, max_length=8)] | None = None
    anonymous: bool | None = None


class PolicyConfig(Model):
    """The accepted token issuers and the allowed requests.

    The lists of a more specific policy replace those of other policies.

    Attributes:
        allow: The allowed requests. A request must match at least one entry. Without the list, every request with a
            valid token is allowed.
        disabled: Whether to turn the verification of tokens off, whatever other policies say.
    """

    providers: Annotated[tuple[Provider, ...], Meta(max_length=8)] | None = None
    allow: Annotated[tuple[Allow, ...], Meta(max_length=64)] | None = None
    disabled: bool | None = None


class To(Model):
    """The token requirements for requests that arrive at a builtin gateway.

    Attributes:
        target_ref: Must be `kind: Mesh`, which stands for all traffic through the gateway.
    """

    target_ref: TargetRef
    default: PolicyConfig = msgspec.field(default_factory=PolicyConfig)


class Rule(Model):
    """The token requirements for inbound requests."""

    default: PolicyConfig = msgspec.field(default_factory=PolicyConfig)


class MeshJWT(Model):
    """The JSON Web Tokens that the selected proxies require from end users.

    A selected port that does not speak HTTP refuses all connections.

    Attributes:
        target_ref: The proxies that the policy configures. By default, all proxies of the mesh.
    """

    target_ref: TargetRef | None = None
    to: Annotated[tuple[To, ...], Meta(max_length=1)] = ()
    rules: Annotated[tuple[Rule, ...], Meta(max_length=1)] = ()


def validate(resource: Resource[MeshJWT], reader: Reader) -> Errors:
    spec = resource.spec
    gateways = ("MeshGateway",) if policy_checks.is_system(resource) else ()
    yield from policy_checks.top_ref(spec, ("Mesh", "Dataplane", *gateways))
    if not spec.to and not spec.rules:
        yield FieldError("spec", "must have 'rules' for inbounds, or 'to' for builtin gateways")
    yield from policy_checks.sides(spec.target_ref, to=spec.to, rules=spec.rules)
    lists: dict[str, Sequence[To | Rule]] = {"to": spec.to, "rules": spec.rules}
    for name, entries in lists.items():
        for index, entry in enumerate(entries):
            yield from _config(entry.default, f"spec.{name}[{index}].default")


def _config(config: PolicyConfig, path: str) -> Errors:
    if config == PolicyConfig():
        yield FieldError(path, "must have at least one defined: providers, allow, disabled")
    issuers = [provider.issuer for provider in config.providers or ()]
    for index, provider in enumerate(config.providers or ()):
        at = f"{path}.providers[{index}]"
        if provider.issuer in issuers[:index]:
            yield FieldError(f"{at}.issuer", "is repeated; list all its audiences in one provider")
        yield from _jwks(provider.jwks, f"{at}.jwks")
        for number, passed in enumerate(provider.claims_to_headers or ()):
            if passed.header.startswith(_RESERVED_HEADERS):
                text = "is a header that proxies use; choose another name"
                yield FieldError(f"{at}.claimsToHeaders[{number}].header", text)
    for index, entry in enumerate(config.allow or ()):
        at = f"{path}.allow[{index}]"
        if entry == Allow():
            yield FieldError(at, "must have a condition; `anonymous: false` allows each valid token")
        if entry.anonymous and entry.claims:
            yield FieldError(f"{at}.claims", "must not be defined with anonymous, which needs no token")
        for number, match in enumerate(entry.paths or ()):
            if part := next((p for p in (*AMBIGUOUS_IN_PATHS, "?", "#") if p in match.value.lower()), ""):
                yield FieldError(f"{at}.paths[{number}].value", f"would never match; remove '{part}'")


def _jwks(keys: Jwks, path: str) -> Errors:
    given = [name for name in ("inline", "url") if getattr(keys, name) is not None]
    yield from policy_checks.one_of("jwks", path, given, ("inline", "url"))
    if keys.inline is not None:
        try:
            jwks.signing_keys(keys.inline)
        except ValueError as error:
            yield FieldError(f"{path}.inline", str(error))
    if keys.url is not None and not _is_safe_url(keys.url):
        text = "must be an https URL without credentials; http is only allowed for the loopback address"
        yield FieldError(f"{path}.url", text)
    if keys.ca_cert is not None and not (keys.url or "").startswith("https://"):
        yield FieldError(f"{path}.caCert", "can only be defined with an https URL")
    elif keys.ca_cert is not None and (
        "PRIVATE KEY" in keys.ca_cert or not pem.certificates_in(keys.ca_cert.encode())
    ):
        yield FieldError(f"{path}.caCert", "must be certificates in PEM, without a private key")
    cache_ns = policy_checks.duration_ns(keys.cache_duration)
    if cache_ns is not None and (keys.url is None or not _CACHE_NS_MIN <= cache_ns <= _CACHE_NS_MAX):
        yield FieldError(f"{path}.cacheDuration", "must be between 1s and 24h, and needs a URL")


def _is_safe_url(url: str) -> bool:
    """Return whether keys may be fetched from a URL: it has no credentials, and uses HTTPS or loopback."""
    return policy_checks.is_url(url) and "@" not in urlsplit(url).netloc and is_confidential(url)


def _warn(resource: Resource[MeshJWT]) -> Iterator[str]:
    spec = resource.spec
    yield from policy_checks.warnings(resource, to_of_gateways=True)
    is_enforced = any(not config.disabled for config in policy_checks.defaults_of(spec))
    if is_enforced and policy_checks.top_kind(spec.target_ref) == "Mesh":
        yield "each selected port without HTTP will refuse all connections; exempt such ports with `disabled: true`"


KIND = PolicyKind(
    name="MeshJWT",
    path="meshjwts",
    spec_type=MeshJWT,
    selectors=("providers", "allow"),
    config_type=PolicyConfig,
    short="mjwt",
    order=1150,
    to_of_gateways=True,
    needs_http=True,
    validate=validate,
    warn=_warn,
    description="Verifies the tokens of end users, and allows requests by claim, method and path.",
    example="""
        # Each user may read from backend, and administrators may do everything.
        name: backend-users
        spec:
          targetRef: {kind: Dataplane, labels: {app: backend}}
          rules:
          - default:
              providers:
              - issuer: https://login.example.com
                audiences: [shop]
                jwks: {url: "https://login.example.com/keys"}
              allow:
              - methods: [GET]
              - claims: [{name: groups, values: [admins]}]
    """,
)
