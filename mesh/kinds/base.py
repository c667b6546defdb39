"""How a kind is declared: once, as typed structs, from which everything else is derived.

Declaring a kind
----------------
1. Write its spec as `Model` structs.  Python names are snake_case, documents are camelCase (a field
   whose document name is no plain camel case uses `msgspec.field(name="spiffeID")`).

   * an optional field is `X | None = None`: absent stays absent when written back;
   * a required field has no default, and stands before those that have one; its absence is
     reported as "in body is required";
   * a field with a *schema default* is `x: T = default("tcp")`: the value is filled in when the
     object around it is there, and is always written back, as Kuma does;
   * in the old flat kinds the zero value of a type is "absent", and never written: `port: UInt32 = 0`,
     `state: Literal["Ready", "NotReady"] = "Ready"`;
   * a list is `tuple[X, ...]`: `= ()` if an empty list means the same as none, else `| None = None`;
   * bounds go into the type: `Annotated[int, Meta(ge=1, le=65535)]`, enumerations are `Literal[...]`;
   * free-form JSON is `Any`; `Duration`, `Port`, `IntOrString` are below;
   * what is or may hold a key is `KeyMaterial`, `FreeText` or `FreeForm`, the name of a Secret is
     `SecretName`: by these declarations keys are hidden, and references to them are checked.

   Structs decode in a few microseconds; only when that fails `mesh.formats.structural` walks the document
   again and reports every error in Kuma's words.  A docstring on a struct becomes its description
   in the generated schema and reference (`make reference`), and each `name: meaning.` in it that of a field.

2. Write what types cannot say as a generator `validate(resource, reader)` that yields `FieldError`s
   with full paths (`spec.to[0]...`), and deprecations as `warn(resource)` that yields sentences.

3. Declare `KIND = PolicyKind(name="MeshTimeout", ...)`, or `Kind(...)` for what is not a policy.  `mesh.registry` finds
   it in any module of this package, and every list of kinds is derived from these declarations (ADR 88).

4. Declare the effects of the kind and of its fields in `mesh/confinement`. Until then, only administrators write it.

Reading a kind
--------------
`DATAPLANE.get(reader, mesh, name)` and `DATAPLANE.list(reader, mesh)` return resources with typed specs and
statuses, and `DATAPLANE.owns(resource)` narrows one of any kind.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from enum import Flag, auto
from typing import Annotated, Any, ClassVar, Generic, Literal, TypeGuard, TypeVar, cast, dataclass_transform

import msgspec
from msgspec import Meta

from mesh.errors import FieldError
from mesh.formats.durations import DURATION_CHARS_MAX, DURATION_PATTERN
from mesh.reader import Reader
from mesh.resource import ConfigT, Resource, SpecT, StatusT


def default(value: Any) -> Any:
    """Return a schema default: filled in when absent, and always written back.

    (msgspec omits a field that equals its plain default; one made by a factory it keeps.)
    """
    return msgspec.field(default_factory=_Constant(value))


@dataclass(frozen=True, slots=True)
class _Constant:
    value: Any

    def __call__(self) -> Any:
        return self.value


@dataclass_transform(frozen_default=True, field_specifiers=(msgspec.field, default))
class _ModelMeta(msgspec.StructMeta):
    """Tells type checkers that what inherits from Model is frozen too."""


class Model(
    msgspec.Struct,
    metaclass=_ModelMeta,
    frozen=True,
    omit_defaults=True,
    rename="camel",
    gc=False,
):
    """Base of every declared struct.  Values are trees, so the garbage collector need not see them.

    Unknown fields are ignored, as Kuma ignores them; `mesh.documents.codec.unknown_fields` names them.
    """


Duration = Annotated[
    str,
    Meta(
        max_length=DURATION_CHARS_MAX,
        pattern=DURATION_PATTERN,
        extra={"format": "duration"},
    ),
]
"""A Go duration: "15s", "1h30m", "250ms", "0"."""

Port = Annotated[int, Meta(ge=1, le=65535)]
UInt32 = Annotated[int, Meta(ge=0, le=2**32 - 1)]
Int32 = Annotated[int, Meta(ge=-(2**31), le=2**31 - 1)]
Count = Annotated[int, Meta(ge=0, le=2**31 - 1)]
"""A number that policies declare as unsigned, and limit to 31 bits all the same, as Kuma does."""
IntOrString = Int32 | str
StringInt = Annotated[str, Meta(pattern=r"^[0-9]*$")]
"""A 64-bit counter, which JSON carries as a string lest readers round it; "" is 0."""
KeyMaterial = Annotated[str, Meta(extra={"redact": "all"})]
"""A key, or text that may contain one: visible only to users who may read the mesh's Secrets (mesh/redaction.py)."""
KeyBytes = Annotated[str, Meta(extra={"redact": "all", "format": "byte"})]
"""The same for bytes, which JSON carries in base64."""
FreeText = Annotated[str, Meta(extra={"redact": "keys"})]
"""Text in another format, such as Envoy's configuration: private keys in it are key material."""
FreeForm = Annotated[Any, Meta(extra={"redact": "keys"})]
"""The same for free-form JSON."""
SecretName = Annotated[str, Meta(extra={"refers": "Secret"})]
"""A reference to a Secret of the same mesh. Its author must be allowed to read that Secret."""
Labels = dict[str, str]
Tags = dict[str, str]


class Kds(Flag):
    """Where a kind is written, and to which clusters it is copied."""

    NONE = 0
    GLOBAL_TO_ZONES = auto()
    ZONE_TO_GLOBAL = auto()
    TO_OTHER_ZONES = auto()  # Global distributes what a zone sent (of policies, only the producer's)
    WRITABLE_ON_GLOBAL = auto()  # not copied, but written there
    WRITABLE_ON_ZONE = auto()


_T = TypeVar("_T")
Scope = Literal["global", "mesh"]
Validator = Callable[[Resource[SpecT], Reader], Iterable[FieldError]]
Warner = Callable[[Resource[SpecT]], Iterable[str]]


def no_errors(resource: Resource, reader: Reader) -> Iterable[FieldError]:
    return ()


def no_warnings(resource: Resource) -> Iterable[str]:
    return ()


@dataclass(frozen=True, slots=True, kw_only=True, eq=False)
class Kind(Generic[SpecT, StatusT]):
    """The declaration of a kind.

    path: the URL segment ("meshtimeouts"), "" if the kind has no HTTP path.
    singular, plural: display names; arg: its name in `get <arg>`, "" if there is none.
    short: used in KRIs ("mt"), "" if the kind has none.
    wrapped: the spec is under `spec:` (and the status under `status:`), else at the top level.
    in_kumactl: Kuma knows the kind. Others are not exchanged with its control planes, and `/_resources` lists them
        apart, because kumactl exports nothing if it finds an unknown kind.
    holds_credentials: it declares no keys, but has headers, payloads or URLs in which users put credentials, so it is
        encrypted at rest.
    pattern_warnings: reports the regular expressions and rewrites that are stored, but unusable (ADR 78).
    example: a YAML document without `type` and `mesh` for the reference page, which a test applies. Its first line is
        a comment that says what it does. Every kind that users can write needs one.
    """

    name: str
    scope: Scope
    path: str
    spec_type: type[SpecT]
    status_type: type[StatusT] | None = None
    path_aliases: tuple[str, ...] = ()
    arg: str = ""
    arg_aliases: tuple[str, ...] = ()
    singular: str = ""
    plural: str = ""
    short: str = ""
    wrapped: bool = True
    read_only: bool = False
    admin_only: bool = False
    in_kumactl: bool = True
    kds: Kds = Kds.NONE
    hashed_name: bool = True
    holds_credentials: bool = False
    is_destination: bool = False
    has_insight: str = ""
    validate: Validator[SpecT] = no_errors
    warn: Warner[SpecT] = no_warnings
    pattern_warnings: Warner[SpecT] = no_warnings
    description: str = ""
    example: str = ""

    is_policy: ClassVar[bool] = False

    def get(self, reader: Reader, mesh: str, name: str) -> Resource[SpecT, StatusT] | None:
        """Return the resource of this kind with a name, or None. mesh: "" for kinds of global scope."""
        return reader.get(self.name, mesh, name)

    def list(self, reader: Reader, mesh: str | None = None) -> Sequence[Resource[SpecT, StatusT]]:
        """Return the resources of this kind in a mesh, or in all meshes, sorted by mesh and name."""
        return reader.list(self.name, mesh)

    def owns(self, resource: Resource) -> TypeGuard[Resource[SpecT, StatusT]]:
        """Return whether a resource is of this kind."""
        return resource.kind == self.name

    @property
    def model(self) -> type[Model]:
        """The type of the spec, for code that works on the declarations of all kinds."""
        return cast("type[Model]", self.spec_type)

    @property
    def has_to(self) -> bool:
        """Whether it is a policy with the list `to`, for outbound traffic."""
        return self._has_list("to")

    @property
    def has_from(self) -> bool:
        """Whether it is a policy with the list `from`, the older form for inbound traffic."""
        return self._has_list("from_")

    @property
    def has_rules(self) -> bool:
        """Whether it is a policy with the list `rules`, for inbound traffic."""
        return self._has_list("rules")

    def _has_list(self, name: str) -> bool:
        return self.is_policy and hasattr(self.spec_type, name)

    @property
    def writable_on_global(self) -> bool:
        return bool(self.kds & (Kds.GLOBAL_TO_ZONES | Kds.WRITABLE_ON_GLOBAL))

    @property
    def in_federation(self) -> bool:
        """Whether a zone that joins a Global exports it there."""
        return bool(self.kds & Kds.GLOBAL_TO_ZONES) and not self.read_only

    @property
    def writable_on_zone(self) -> bool:
        """Whether a *federated* zone may write it; a zone without a Global writes everything."""
        return bool(self.kds & (Kds.ZONE_TO_GLOBAL | Kds.WRITABLE_ON_ZONE))


POLICY_KDS = Kds.GLOBAL_TO_ZONES | Kds.ZONE_TO_GLOBAL | Kds.TO_OTHER_ZONES


@dataclass(frozen=True, slots=True, kw_only=True, eq=False)
class PolicyKind(Kind[SpecT], Generic[SpecT, ConfigT]):
    """The declaration of a policy, which selects proxies by `targetRef`. The defaults are the restrictive choices.

    config_type: the type of a merged config, usually that of `default`.
    order: its position when configuration is built, and in listings of policies; lower ones come first.
    from_is_rules: `from` is equivalent to `rules`: its targetRef can only be the whole mesh.
    to_of_gateways: only builtin gateways apply its `to`.
    by_caller: its `rules` have `matches`, which select clients.
    is_route: it routes traffic, and other policies may refer to it.
    decides_paths: like a route, it decides whether calls arrive, so writes of it are checked against calls (ADR 98).
    configures_clusters: its `to` applies to the cluster of a destination, so not to calls that a route sends elsewhere.
    routes_inherit: its config for a route inherits unset fields from the config for the destination.
    has_otel_backends: its `backends` may refer to a MeshOpenTelemetryBackend.
    protocols: for each setting of an entry that depends on the protocol, the protocols to which it applies.
    needs_http: it closes the selected ports that have another protocol.
    log_files: returns the paths of the files that a config makes proxies write (ADR 61).
    grpc_settings: the settings that proxyless gRPC follows, or that do not concern it (mesh/policy/proxyless.py).
    protects: it is a security policy, so a proxyless workload that cannot follow it refuses calls (ADR 133).
    """

    config_type: type[ConfigT]
    order: int
    scope: Scope = "mesh"
    kds: Kds = POLICY_KDS
    in_kumactl: bool = False
    from_is_rules: bool = False
    to_of_gateways: bool = False
    by_caller: bool = False
    is_route: bool = False
    decides_paths: bool = False
    configures_clusters: bool = False
    routes_inherit: bool = False
    has_otel_backends: bool = False
    protocols: Mapping[str, frozenset[str]] = field(default_factory=dict)
    needs_http: bool = False
    log_files: Callable[[ConfigT], Iterable[str]] | None = None
    grpc_settings: tuple[str, ...] = ()
    protects: bool = True

    is_policy: ClassVar[bool] = True

    def has_to_for(self, gateway: str) -> bool:
        """Return whether `to` applies to a proxy. gateway: its type, "" for a sidecar."""
        return self.has_to and (gateway == "BUILTIN" or not self.to_of_gateways)

    @property
    def single(self) -> bool:
        """Whether it has one `default`, which configures the proxy as a whole."""
        return not (self.has_to or self.has_from or self.has_rules)


def required(value: _T | None) -> _T:
    """Return an optional field that validation requires in this case, such as `zipkin` of the type Zipkin.

    Raises:
        ValueError: It is absent.
    """
    if value is None:
        raise ValueError("a required field is absent")
    return value
