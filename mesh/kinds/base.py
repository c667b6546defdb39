"""The building blocks for declaring a resource kind as typed structs, from which everything else is derived.

Declaring a kind
----------------
1. Write its spec as `Model` structs.  Python names are snake_case, documents are camelCase (a field
   whose document name is not plain camelCase uses `msgspec.field(name="spiffeID")`).

   * an optional field is `X | None = None`: absent stays absent when written back;
   * a required field has no default, and stands before those that have one; its absence is
     reported as "in body is required";
   * a field with a *schema default* is `x: T = default("tcp")`: the value is filled in when the
     object around it is there, and is always written back, as Kuma does;
   * in kinds without a `spec` wrapper, the zero value of a type means "absent", and is never written:
     `port: UInt32 = 0`, `state: Literal["Ready", "NotReady"] = "Ready"`;
   * a list is `tuple[X, ...]`: `= ()` if an empty list means the same as none, else `| None = None`;
   * bounds go into the type: `Annotated[int, Meta(ge=1, le=65535)]`, enumerations are `Literal[...]`;
   * free-form JSON is `Any`; `Duration`, `Port`, `IntOrString` are below;
   * a field that may hold a key is `KeyMaterial`, `FreeText` or `FreeForm`, one that may hold a password or token is
     `Credential` or `Url`, and the name of a Secret is `SecretName`: these types make the API redact keys and
     credentials, and check references to Secrets.

   Structs decode in a few microseconds; only when that fails `mesh.formats.structural` walks the document
   again and reports every error in Kuma's words.

   Users read the docstring of a struct in the reference, OpenAPI and the CRDs (`make reference`). Describe its
   fields under `Attributes:`, by their Python names, with units and with the defaults that the schema does not show.
   A field that holds a struct needs no entry if the first sentence of that struct's docstring describes it.

2. Write the checks that types cannot express as a generator `validate(resource, reader)` that yields `FieldError`s
   with full paths (`spec.to[0]...`), and deprecations as `warn(resource)` that yields sentences.

3. Declare `KIND = PolicyKind(name="MeshTimeout", ...)`, or `Kind(...)` for any other kind.  `mesh.registry` finds
   it in any module of this package, and every list of kinds is derived from these declarations.

4. Declare the effects of the kind and of its fields in `mesh/confinement`. Until then, only administrators write it.

Reading a kind
--------------
`DATAPLANE.get(reader, mesh, name)` and `DATAPLANE.list(reader, mesh)` return resources with typed specs and
statuses, and `DATAPLANE.owns(resource)` narrows one of any kind.
"""

import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from enum import Flag, auto
from typing import Annotated, Any, ClassVar, Literal, TypeGuard, cast, dataclass_transform

import msgspec
from msgspec import Meta

from mesh.errors import FieldError
from mesh.formats.durations import DURATION_CHARS_MAX, DURATION_PATTERN
from mesh.reader import Reader
from mesh.resource import Resource


def default(value: Any) -> Any:
    """Declare a field with a schema default, which is filled in when the field is absent and is always serialized.

    It uses a default factory, because msgspec omits a field that equals a plain default.
    """
    return msgspec.field(default_factory=_Constant(value))


@dataclass(frozen=True, slots=True)
class _Constant:
    """A default factory whose value the schema generator can read."""

    value: Any

    def __call__(self) -> Any:
        return self.value


@dataclass_transform(frozen_default=True, field_specifiers=(msgspec.field, default))
class _ModelMeta(msgspec.StructMeta):
    """A metaclass that tells type checkers that subclasses of Model are frozen too."""


class Model(
    msgspec.Struct,
    metaclass=_ModelMeta,
    frozen=True,
    omit_defaults=True,
    rename="camel",
    gc=False,
):
    """The base class of all structs in a spec or status.

    Values are trees without cycles, so the garbage collector does not track them. Decoding ignores unknown fields,
    which copies and stored resources may have; `mesh.admission.mistakes` rejects those of users.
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
"""A non-negative integer. Policies declare it as unsigned, but limit it to 31 bits, as Kuma does."""
IntOrString = Int32 | str
NonEmpty = Annotated[str, Meta(min_length=1)]
StringInt = Annotated[str, Meta(pattern=r"^[0-9]*$")]
"""A 64-bit counter, encoded as a JSON string so that clients do not round it. "" means 0."""
KeyMaterial = Annotated[str, Meta(extra={"redact": "all"})]
"""A key, or text that may contain one: visible only to users who may read the mesh's Secrets (mesh/redaction.py)."""
KeyBytes = Annotated[str, Meta(extra={"redact": "all", "format": "byte"})]
"""Key material that is binary, and so is base64-encoded in JSON."""
Credential = Annotated[str, Meta(extra={"redact": "credential"})]
"""Text that may be a password or token, such as a header's value: visible only to users who may change the resource."""
Url = Annotated[str, Meta(extra={"redact": "url"})]
"""A URL or a path. Its user, password and query are redacted like a Credential."""
FreeText = Annotated[str, Meta(extra={"redact": "free"})]
"""Text in another format, such as Envoy configuration. It is a Credential, and private keys in it are KeyMaterial."""
FreeForm = Annotated[Any, Meta(extra={"redact": "free"})]
"""Free-form JSON, whose strings are FreeText."""
SecretName = Annotated[str, Meta(extra={"refers": "Secret"})]
"""A reference to a Secret of the same mesh. Its author must be allowed to read that Secret."""
Labels = dict[str, str]
Tags = dict[str, str]


class Kds(Flag):
    """Flags for the control planes on which a kind is writable, and the directions in which KDS syncs it.

    Attributes:
        NONE: The kind is not synced.
        GLOBAL_TO_ZONES: It is written on Global and copied to all zones.
        ZONE_TO_GLOBAL: It is written in a zone and copied to Global.
        TO_OTHER_ZONES: Global forwards a zone's resources to the other zones; for policies, only producer policies.
        WRITABLE_ON_GLOBAL: It can be written on Global, without being copied from there.
        WRITABLE_ON_ZONE: It can be written in a zone, without being copied from there.
    """

    NONE = 0
    GLOBAL_TO_ZONES = auto()
    ZONE_TO_GLOBAL = auto()
    TO_OTHER_ZONES = auto()
    WRITABLE_ON_GLOBAL = auto()
    WRITABLE_ON_ZONE = auto()


Scope = Literal["global", "mesh"]
type Validator[SpecT = Any] = Callable[[Resource[SpecT], Reader], Iterable[FieldError]]
type Warner[SpecT = Any] = Callable[[Resource[SpecT]], Iterable[str]]


def no_errors(resource: Resource, reader: Reader) -> Iterable[FieldError]:
    """Accept every resource. This is the default of `Kind.validate`."""
    return ()


def no_warnings(resource: Resource) -> Iterable[str]:
    """Return no warnings. This is the default of `Kind.warn` and `Kind.pattern_warnings`."""
    return ()


@dataclass(frozen=True, slots=True, kw_only=True, eq=False)
class Kind[SpecT = Any, StatusT = Any]:
    """The declaration of a resource kind, from which its API routes, schema, CLI names and KDS sync are derived.

    Attributes:
        name: The value of `type` in documents, such as "MeshTimeout".
        scope: Whether resources belong to a mesh, or are global.
        path: The URL segment, such as "meshtimeouts"; "" if the HTTP API does not serve the kind.
        path_aliases: Other URL segments that the API accepts.
        arg_aliases: Other names than `arg` that the command line accepts.
        short: The abbreviation in KRIs (Kuma resource identifiers), such as "mt"; "" if the kind has none.
        wrapped: Whether documents have the spec under `spec` and the status under `status`. Otherwise the spec's fields
            are at the top level.
        read_only: Whether only the control plane writes the kind.
        admin_only: Whether only administrators may read and write the kind.
        in_kumactl: Whether Kuma has the kind too. Other kinds are not exchanged with Kuma control planes, and
            `/_resources` lists them separately, because kumactl exports nothing if it finds an unknown kind.
        kds: Where the kind is writable, and in which directions it is synced.
        hashed_name: Whether the copies that Global sends to zones get a hash suffix in their names.
        is_destination: Whether it is a service that outbounds and routes can refer to.
        has_insight: The name of the kind that holds its insights; "" if there is none.
        validate: Yields the errors that the types cannot express. A resource with errors is refused.
        warn: Yields the warnings for an accepted resource, such as deprecations.
        pattern_warnings: Yields a warning for each regular expression or rewrite that is stored but unusable.
        selectors: Its own fields in which an empty value would select more, and is therefore rejected.
        description: The summary in the reference and the schema. By default, the docstring of `spec_type`.
        example: A YAML document without `type` and `mesh` for the reference page, which a test applies. Its first line
            is a comment that says what it does. Every kind that users can write needs one.
    """

    name: str
    scope: Scope
    path: str
    spec_type: type[SpecT]
    status_type: type[StatusT] | None = None
    path_aliases: tuple[str, ...] = ()
    arg_aliases: tuple[str, ...] = ()
    short: str = ""
    wrapped: bool = True
    read_only: bool = False
    admin_only: bool = False
    in_kumactl: bool = True
    kds: Kds = Kds.NONE
    hashed_name: bool = True
    is_destination: bool = False
    has_insight: str = ""
    validate: Validator[SpecT] = no_errors
    warn: Warner[SpecT] = no_warnings
    pattern_warnings: Warner[SpecT] = no_warnings
    selectors: tuple[str, ...] = ()
    description: str = ""
    example: str = ""

    is_policy: ClassVar[bool] = False

    def get(self, reader: Reader, mesh: str, name: str) -> Resource[SpecT, StatusT] | None:
        """Return the resource of this kind with the given name, or None.

        Args:
            mesh: The mesh's name; "" for a kind of global scope.
        """
        return reader.get(self.name, mesh, name)

    def list(self, reader: Reader, mesh: str | None = None) -> Sequence[Resource[SpecT, StatusT]]:
        """Return the resources of this kind in a mesh, or in all meshes, sorted by mesh and name."""
        return reader.list(self.name, mesh)

    def owns(self, resource: Resource) -> TypeGuard[Resource[SpecT, StatusT]]:
        """Return whether a resource is of this kind."""
        return resource.kind == self.name

    @property
    def arg(self) -> str:
        """The name in `raftmesh get <arg>`, with hyphens if the path has them; "" if users do not write the kind."""
        if self.read_only or not self.path:
            return ""
        return self.path.removesuffix("s") if "-" in self.path else self.name.lower()

    @property
    def singular(self) -> str:
        """The display name of one resource, such as "Mesh HTTP Route"."""
        return " ".join(re.findall("OpenTelemetry|[A-Z][a-z]+|[A-Z]+(?![a-z])", self.name))

    @property
    def plural(self) -> str:
        """The display name of several resources."""
        if re.search("[^aeiou]y$", self.name):
            return self.singular.removesuffix("y") + "ies"
        return self.singular + ("es" if self.name.endswith(("s", "S", "sh", "ch")) else "s")

    @property
    def model(self) -> type[Model]:
        """The type of the spec, for code that works on the declarations of all kinds."""
        return cast("type[Model]", self.spec_type)

    @property
    def has_to(self) -> bool:
        """Whether the kind is a policy with a `to` list, which configures outbound traffic."""
        return self._has_list("to")

    @property
    def has_from(self) -> bool:
        """Whether the kind is a policy with a `from` list, the deprecated form for inbound traffic."""
        return self._has_list("from_")

    @property
    def has_rules(self) -> bool:
        """Whether the kind is a policy with a `rules` list, which configures inbound traffic."""
        return self._has_list("rules")

    def _has_list(self, name: str) -> bool:
        return self.is_policy and hasattr(self.spec_type, name)

    @property
    def writable_on_global(self) -> bool:
        return bool(self.kds & (Kds.GLOBAL_TO_ZONES | Kds.WRITABLE_ON_GLOBAL))

    @property
    def in_federation(self) -> bool:
        """Whether a standalone zone exports its resources of this kind to the Global that it joins."""
        return bool(self.kds & Kds.GLOBAL_TO_ZONES) and not self.read_only

    @property
    def writable_on_zone(self) -> bool:
        """Whether a federated zone may write the kind. A zone without a Global is not restricted by this."""
        return bool(self.kds & (Kds.ZONE_TO_GLOBAL | Kds.WRITABLE_ON_ZONE))


POLICY_KDS = Kds.GLOBAL_TO_ZONES | Kds.ZONE_TO_GLOBAL | Kds.TO_OTHER_ZONES


@dataclass(frozen=True, slots=True, kw_only=True, eq=False)
class PolicyKind[SpecT = Any, ConfigT = Any](Kind[SpecT]):
    """The declaration of a policy: a kind that configures the proxies that its `targetRef` selects.

    The defaults of the attributes are the restrictive choices.

    Attributes:
        config_type: The type of the config that results from merging policies, usually the type of `default`.
        order: The kind's position when proxy configuration is built, and in policy listings. Lower numbers come first.
        from_is_rules: Whether `from` is equivalent to `rules`, because its targetRef can only be the whole mesh.
        to_of_gateways: Whether only builtin gateways apply its `to` entries.
        by_caller: Whether its `rules` have `matches`, which select clients.
        is_route: Whether it routes traffic, so that other policies may refer to it.
        decides_paths: Whether it decides, like a route, if calls arrive. Writes of such a kind are checked for their
            effect on calls.
        configures_clusters: Whether its `to` entries configure a destination's Envoy cluster. They then do not apply to
            calls that a route sends elsewhere.
        routes_inherit: Whether a route's config inherits its unset fields from the destination's config.
        has_otel_backends: Whether its `backends` may refer to a MeshOpenTelemetryBackend.
        protocols: The protocols to which each protocol-dependent setting applies, by the setting's path in an entry.
        needs_http: Whether selected ports that do not speak HTTP refuse all connections.
        log_files: Returns the paths of the files that a config makes proxies write.
        grpc_settings: The paths of the settings that proxyless gRPC either supports or is not affected by
            (mesh/policy/proxyless.py).
        protects: Whether it is a security policy. A proxyless workload that cannot enforce one refuses calls.
            It is true by default, so that a new kind cannot leave a server open.
        initial_names: The names of its policies in a new mesh, without the suffix `-<mesh>`.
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
    initial_names: tuple[str, ...] = ()

    is_policy: ClassVar[bool] = True

    def has_to_for(self, gateway: str) -> bool:
        """Return whether a proxy applies the `to` entries of this kind.

        Args:
            gateway: The proxy's gateway type, "BUILTIN" or "DELEGATED"; "" for a sidecar.
        """
        return self.has_to and (gateway == "BUILTIN" or not self.to_of_gateways)

    @property
    def single(self) -> bool:
        """Whether the policy has a single `default` for the whole proxy, instead of `to`, `from` or `rules`."""
        return not (self.has_to or self.has_from or self.has_rules)


def required[T](value: T | None) -> T:
    """Return the value of an optional field that validation guarantees here, such as `zipkin` in a Zipkin backend.

    Raises:
        ValueError: The value is None.
    """
    if value is None:
        raise ValueError("a required field is absent")
    return value
