"""MeshOPA: lets Open Policy Agent (OPA) authorize each request that a proxy receives."""

import base64
import binascii
import re
from collections.abc import Callable, Iterator
from typing import Annotated, Literal

import msgspec
from msgspec import Meta

from mesh.errors import FieldError
from mesh.formats.durations import parse_ns
from mesh.kinds import policy_checks
from mesh.kinds.base import Duration, FreeText, Model, PolicyKind, SecretName
from mesh.kinds.checks import Errors
from mesh.kinds.policy_structs import TargetRef
from mesh.kinds.security.meshidentity import SecretRef
from mesh.reader import Reader
from mesh.resource import POLICY_ROLE, Resource
from raftmesh_base.yaml_loader import YamlError, load

TRUSTED = "raftmesh.io/trusted"
"""The label that the control plane sets on the MeshOPAs of a trusted namespace."""

# Each module costs the runner, and a replica that has OPA, up to two processes.
MODULES_MAX = 16
# Envoy buffers up to this much of each request body while it waits for the decision.
BODY_BYTES_MAX = 1 << 20
TIMEOUT_NS_MIN, TIMEOUT_NS_MAX = 1_000_000, 60_000_000_000
_TOP = ("Mesh", "MeshSubset", "Dataplane", "MeshGateway")
_PACKAGE = re.compile(r"^[ \t]*package\s", re.MULTILINE)


class InlineText(Model):
    """Text that is stored in the policy itself.

    Attributes:
        value: The text, without any encoding.
    """

    value: FreeText


class TextSource(Model):
    """Text that is given inline or in a Secret. Inline text is shown to those who may change the policy.

    Use either the form of Kong Mesh 2.14 (one of `inlineString`, `inline` and `secret`) or that of 3.0 (`type`, with
    `insecureInline` or `secretRef`).

    Attributes:
        inline_string: The text itself.
        inline: The text itself, base64-encoded.
        secret: The name of a Secret in the same mesh that holds the text.
        type: Selects `insecureInline` or `secretRef` as the source, in the form of Kong Mesh 3.0.
    """

    inline_string: FreeText | None = None
    inline: Annotated[str, Meta(extra={"redact": "free", "format": "byte"})] | None = None
    secret: SecretName | None = None
    type: Literal["InsecureInline", "Secret"] | None = None
    insecure_inline: InlineText | None = None
    secret_ref: SecretRef | None = None

    @property
    def secret_name(self) -> str:
        """The name of its Secret; "" if the text is inline."""
        return self.secret_ref.name if self.secret_ref else self.secret or ""

    def read(self, secret: Callable[[str], bytes]) -> str:
        """Return the text, decoded or read from its Secret.

        Args:
            secret: Returns the value of the Secret with a given name; b"" if there is none.

        Raises:
            ValueError: The Secret is missing or empty, or the data is not valid base64 or UTF-8.
        """
        try:
            if self.secret_name:
                if not (value := secret(self.secret_name)):
                    raise ValueError(f'the Secret "{self.secret_name}" does not exist or is empty; create it')
                return value.decode()
            if self.inline is not None:
                return base64.b64decode("".join(self.inline.split()), validate=True).decode()
        except binascii.Error, UnicodeError:
            raise ValueError("must be text in UTF-8, and in base64 if it is `inline`") from None
        return self.insecure_inline.value if self.insecure_inline else self.inline_string or ""


class RegoPolicy(Model):
    """A Rego module, in the syntax of OPA 0.x or 1.x.

    Attributes:
        rego: The module's source code.
        ignore_decision: Whether the module is only a library, whose `allow` and `deny` rules do not take part in the
            decision. By default, false.
    """

    rego: TextSource
    ignore_decision: bool | None = None


class RequestBody(Model):
    """The part of the request body that is sent to OPA.

    Attributes:
        max_size: The maximum number of bytes to send. A longer body is truncated. The default, 0, sends no body.
        send_raw_body: Whether OPA gets the body base64-encoded in `rawBody`, instead of as text in `body`. By default,
            false.
    """

    max_size: Annotated[int, Meta(ge=0, le=BODY_BYTES_MAX)] | None = None
    send_raw_body: bool | None = None


class AuthConfig(Model):
    """The settings for the proxy's authorization requests to OPA.

    Attributes:
        on_agent_failure: Whether a request is allowed or denied if OPA is absent, times out or fails. By default,
            `Deny`.
        status_on_error: The HTTP status of a request that is denied because OPA failed. By default, 403.
        timeout: The timeout of one decision, from 1ms to 1m. By default, 1s.
    """

    on_agent_failure: Literal["Allow", "Deny"] | None = None
    status_on_error: Annotated[int, Meta(ge=400, le=511)] | None = None
    timeout: Duration | None = None
    request_body: RequestBody | None = None


class PolicyConfig(Model):
    """The Rego modules that authorize requests, and the settings of OPA.

    Attributes:
        append_policies: The Rego modules, which are combined with those of all other MeshOPAs that select the proxy. A
            request is allowed if, in each package, `allow` is true and `deny` does not hold.
        agent_config: OPA's own configuration in YAML, such as for decision logs and bundles. Only that of the most
            specific policy applies.
    """

    append_policies: Annotated[tuple[RegoPolicy, ...], Meta(max_length=MODULES_MAX)] | None = None
    agent_config: TextSource | None = None
    auth_config: AuthConfig | None = None


class MeshOPA(Model):
    """The authorization by Open Policy Agent of the HTTP requests that the selected proxies receive.

    Attributes:
        target_ref: The proxies that the policy configures. By default, all proxies of the mesh.
    """

    target_ref: TargetRef | None = None
    default: PolicyConfig = msgspec.field(default_factory=PolicyConfig)


def is_sandboxed(policy: Resource) -> bool:
    """Return whether the modules of a policy may call only the built-in functions without I/O."""
    return policy.labels.get(POLICY_ROLE, "system") != "system" and TRUSTED not in policy.labels


def sources_of(config: PolicyConfig) -> Iterator[tuple[str, TextSource]]:
    """Yield the field path and the source of each Rego module, and of the agent configuration."""
    for index, module in enumerate(config.append_policies or ()):
        yield f"spec.default.appendPolicies[{index}].rego", module.rego
    if config.agent_config is not None:
        yield "spec.default.agentConfig", config.agent_config


def check_agent_config(text: str) -> None:
    """Check that a text can serve as OPA's configuration.

    Raises:
        ValueError: It is not a YAML mapping, or it configures the Envoy plugin. The message quotes none of the text,
            which may be secret.
    """
    try:
        config = load(text, octal=True)
    except YamlError:
        config = None
    if not isinstance(config, dict):
        raise ValueError("must be a YAML mapping with the configuration of OPA")
    plugins = config.get("plugins")
    if isinstance(plugins, dict) and any(str(name).startswith("envoy") for name in plugins):
        raise ValueError("must not configure the Envoy plugin, which is not used; remove it from `plugins`")


# The error statuses in Envoy's StatusCode enum. With any other, Envoy would reject the listener.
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
    """Check the form of a source and, if it is inline, its text.

    Raises:
        ValueError: The source is invalid.
    """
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
    short="mopa",
    order=1160,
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
