"""MeshOPA: Open Policy Agent decides about each request that a proxy receives (ADR 125)."""

from __future__ import annotations

import base64
import binascii
import re
from collections.abc import Callable, Iterator
from typing import Annotated, Literal

import msgspec
from msgspec import Meta

from mesh.errors import FieldError
from mesh.formats.durations import parse_ns
from mesh.formats.yaml_loader import YamlError, load
from mesh.kinds import policy_checks
from mesh.kinds.base import Duration, FreeText, Model, PolicyKind, SecretName
from mesh.kinds.policy_checks import Errors
from mesh.kinds.policy_structs import TargetRef
from mesh.kinds.security.meshidentity import SecretRef
from mesh.reader import Reader
from mesh.resource import POLICY_ROLE, Resource

AGENT_FEATURE = "feature-opa-agent"
"""A runner announces it if it has found OPA."""
TRUSTED = "raftmesh.io/trusted"
"""The label that the control plane sets on the MeshOPAs of a trusted namespace."""

# Each module costs the runner, and a replica that has OPA, up to two processes.
MODULES_MAX = 16
# Envoy holds this much of each request while it waits for the decision.
BODY_BYTES_MAX = 1 << 20
TIMEOUT_NS_MIN, TIMEOUT_NS_MAX = 1_000_000, 60_000_000_000
_TOP = ("Mesh", "MeshSubset", "Dataplane", "MeshGateway")
_PACKAGE = re.compile(r"^[ \t]*package\s", re.MULTILINE)


class InlineText(Model):
    """value: the text."""

    value: FreeText


class TextSource(Model):
    """A text, in exactly one of the forms of Kong Mesh 2.14 and 3.0. Every reader of the policy sees inline text.

    inlineString: the text. inline: the text in base64. secret: the name of a Secret of the mesh.
    type: the form of 3.0, which names the field that applies.
    """

    inline_string: FreeText | None = None
    inline: Annotated[str, Meta(extra={"redact": "keys", "format": "byte"})] | None = None
    secret: SecretName | None = None
    type: Literal["InsecureInline", "Secret"] | None = None
    insecure_inline: InlineText | None = None
    secret_ref: SecretRef | None = None

    @property
    def secret_name(self) -> str:
        """The name of its Secret; "" if the text is inline."""
        return self.secret_ref.name if self.secret_ref else self.secret or ""

    def read(self, secret: Callable[[str], bytes]) -> str:
        """Return the text. secret: returns the value of a Secret, or nothing.

        Raises:
            ValueError: There is no such text.
        """
        try:
            if self.secret_name:
                if not (value := secret(self.secret_name)):
                    raise ValueError(f'the Secret "{self.secret_name}" does not exist or is empty; create it')
                return value.decode()
            if self.inline is not None:
                return base64.b64decode("".join(self.inline.split()), validate=True).decode()
        except (binascii.Error, UnicodeError):
            raise ValueError("must be text in UTF-8, and in base64 if it is `inline`") from None
        return self.insecure_inline.value if self.insecure_inline else self.inline_string or ""


class RegoPolicy(Model):
    """One module of Rego, in the syntax of OPA 0.x or 1.x.

    rego: its source. ignoreDecision: it is a library, whose `allow` and `deny` are no part of the decision.
    """

    rego: TextSource
    ignore_decision: bool | None = None


class RequestBody(Model):
    """What OPA gets of the body of a request.

    maxSize: bytes; a longer body is cut, and 0 (the default) sends none. sendRawBody: in base64 as `rawBody`, instead
    of as text in `body`.
    """

    max_size: Annotated[int, Meta(ge=0, le=BODY_BYTES_MAX)] | None = None
    send_raw_body: bool | None = None


class AuthConfig(Model):
    """How the proxy asks OPA.

    onAgentFailure: what happens to a request if OPA is absent, slow or fails; by default Deny.
    statusOnError: the status of the response in that case; by default 403. timeout: of one decision; by default 1s.
    """

    on_agent_failure: Literal["Allow", "Deny"] | None = None
    status_on_error: Annotated[int, Meta(ge=400, le=511)] | None = None
    timeout: Duration | None = None
    request_body: RequestBody | None = None


class PolicyConfig(Model):
    """The decision about requests.

    appendPolicies: joined with those of all other MeshOPAs of the proxy. In each package, `allow` must be true and
    `deny` must not hold. agentConfig: OPA's own configuration in YAML, such as for decision logs and bundles; that of
    the most specific policy applies.
    """

    append_policies: Annotated[tuple[RegoPolicy, ...], Meta(max_length=MODULES_MAX)] | None = None
    agent_config: TextSource | None = None
    auth_config: AuthConfig | None = None


class MeshOPA(Model):
    """The authorization of the HTTP requests to the selected proxies."""

    target_ref: TargetRef | None = None
    default: PolicyConfig = msgspec.field(default_factory=PolicyConfig)


def is_sandboxed(policy: Resource) -> bool:
    """Return whether the modules of a policy may call only the built-in functions without I/O (ADR 156)."""
    return policy.labels.get(POLICY_ROLE, "system") != "system" and TRUSTED not in policy.labels


def sources_of(config: PolicyConfig) -> Iterator[tuple[str, TextSource]]:
    """Yield each source of a policy, with the path of its field."""
    for index, module in enumerate(config.append_policies or ()):
        yield f"spec.default.appendPolicies[{index}].rego", module.rego
    if config.agent_config is not None:
        yield "spec.default.agentConfig", config.agent_config


def check_agent_config(text: str) -> None:
    """Raise ValueError unless OPA can be started with a text. The message has nothing of the text."""
    try:
        config = load(text)
    except YamlError:
        config = None
    if not isinstance(config, dict):
        raise ValueError("must be a YAML mapping with the configuration of OPA")
    plugins = config.get("plugins")
    if isinstance(plugins, dict) and any(str(name).startswith("envoy") for name in plugins):
        raise ValueError("must not configure the Envoy plugin, which is not used; remove it from `plugins`")


# Envoy has no name for the others, and would refuse the listener.
_STATUSES = frozenset((*range(400, 418), 421, 422, 423, 424, 426, 428, 429, 431, *range(500, 509), 510, 511))


def validate(resource: Resource[MeshOPA], reader: Reader) -> Errors:
    spec = resource.spec
    yield from policy_checks.top_ref(spec, _TOP, gateway_tags=False)
    for path, source in sources_of(spec.default):
        try:
            _check_source(source, is_rego=path.endswith(".rego"))
        except ValueError as error:
            yield FieldError(path, str(error))
    auth, path = spec.default.auth_config or AuthConfig(), "spec.default.authConfig"
    if auth.timeout is not None and not TIMEOUT_NS_MIN <= parse_ns(auth.timeout) <= TIMEOUT_NS_MAX:
        yield FieldError(f"{path}.timeout", "must be between 1ms and 1m")
    if auth.status_on_error is not None and auth.status_on_error not in _STATUSES:
        yield FieldError(f"{path}.statusOnError", "must be a standard error status, such as 403 or 503")


def _check_source(source: TextSource, *, is_rego: bool) -> None:
    forms = (source.inline_string, source.inline, source.secret, source.insecure_inline, source.secret_ref)
    if sum(form is not None for form in forms) != 1:
        raise ValueError(
            "must have exactly one of inlineString, inline, secret, insecureInline and secretRef"
        )
    if source.type != (
        "Secret" if source.secret_ref else "InsecureInline" if source.insecure_inline else None
    ):
        raise ValueError(
            "type must be InsecureInline with insecureInline, Secret with secretRef, else absent"
        )
    if source.secret_name:
        return
    text = source.read(lambda _: b"")
    if not is_rego:
        check_agent_config(text)
    elif not _PACKAGE.search(text):
        raise ValueError("must be a module of Rego; begin it with a line such as `package orders`")


KIND = PolicyKind(
    name="MeshOPA",
    path="meshopas",
    spec_type=MeshOPA,
    config_type=PolicyConfig,
    arg="meshopa",
    singular="Mesh OPA",
    plural="Mesh OPAs",
    short="mopa",
    order=1160,
    holds_credentials=True,
    validate=validate,
    warn=policy_checks.warnings,
    description="Lets Open Policy Agent decide about the HTTP requests that proxies receive.",
    example="""
        # The proxies of backend only accept requests that read.
        name: read-only
        spec:
          targetRef: {kind: Dataplane, labels: {app: backend}}
          default:
            appendPolicies:
            - rego:
                inlineString: |
                  package readonly
                  allow if input.attributes.request.http.method in {"GET", "HEAD"}
    """,
)
