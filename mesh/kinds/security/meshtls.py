"""MeshTLS: configures whether proxies accept plaintext traffic, and their TLS versions and ciphers."""

from functools import partial
from typing import Literal

import msgspec

from mesh.errors import FieldError
from mesh.kinds import policy_checks
from mesh.kinds.base import Model, PolicyKind, default
from mesh.kinds.checks import Errors
from mesh.kinds.policy_structs import TargetRef
from mesh.reader import Reader
from mesh.resource import Resource

Version = Literal["TLSAuto", "TLS10", "TLS11", "TLS12", "TLS13"]

CIPHERS = (
    "ECDHE-ECDSA-AES128-GCM-SHA256",
    "ECDHE-ECDSA-AES256-GCM-SHA384",
    "ECDHE-ECDSA-CHACHA20-POLY1305",
    "ECDHE-RSA-AES128-GCM-SHA256",
    "ECDHE-RSA-AES256-GCM-SHA384",
    "ECDHE-RSA-CHACHA20-POLY1305",
)
"""The cipher suites that a policy may choose for TLS 1.2. Those of TLS 1.3 are not configurable."""


class TlsVersion(Model):
    """The range of TLS versions between proxies. It requires a top-level `targetRef` of the kind `Mesh`.

    Attributes:
        min: The oldest allowed version. `TLSAuto` uses the proxy's default.
        max: The newest allowed version. `TLSAuto` uses the proxy's default.
    """

    min: Version = default("TLSAuto")
    max: Version = default("TLSAuto")


class PolicyConfig(Model):
    """The mTLS mode of inbounds, and the TLS versions and ciphers that a proxy uses in both directions.

    Attributes:
        tls_ciphers: The allowed cipher suites for TLS 1.2, such as `ECDHE-RSA-AES128-GCM-SHA256`. They require a
            top-level `targetRef` of the kind `Mesh`.
        mode: Whether inbounds require mTLS (`Strict`) or also accept plaintext (`Permissive`). By default, the `mode`
            of the Mesh's enabled CA backend, or else `Strict`.
    """

    tls_version: TlsVersion | None = None
    tls_ciphers: tuple[str, ...] | None = None
    mode: Literal["Permissive", "Strict"] | None = None


class From(Model):
    """The TLS settings for inbound traffic, in the deprecated form that `rules` replaces.

    Attributes:
        target_ref: Must be `kind: Mesh`, which stands for all clients.
    """

    target_ref: TargetRef
    default: PolicyConfig = msgspec.field(default_factory=PolicyConfig)


class Rule(Model):
    """The TLS settings for inbound traffic."""

    default: PolicyConfig = msgspec.field(default_factory=PolicyConfig)


class MeshTLS(Model):
    """The TLS settings of the selected proxies.

    Attributes:
        target_ref: The proxies that the policy configures. By default, all proxies of the mesh.
    """

    target_ref: TargetRef | None = None
    from_: tuple[From, ...] = msgspec.field(default=(), name="from")
    rules: tuple[Rule, ...] = ()

    @property
    def configs(self) -> list[PolicyConfig]:
        """The `default` of each element of `rules`, then of `from`."""
        return [rule.default for rule in self.rules] + [entry.default for entry in self.from_]


_ORDER = ("TLS10", "TLS11", "TLS12", "TLS13")
_TOP = ("Mesh", "MeshSubset", "Dataplane")


def validate(resource: Resource[MeshTLS], reader: Reader) -> Errors:
    spec = resource.spec
    yield from policy_checks.top_ref(spec, _TOP)
    yield from policy_checks.lists(spec, required=False)
    check = partial(_config, top=policy_checks.top_kind(spec.target_ref))
    yield from policy_checks.targeted(spec.from_, "from", ("Mesh",), check)
    for index, rule in enumerate(spec.rules):
        yield from check(rule.default, f"spec.rules[{index}].default")


def _config(config: PolicyConfig, path: str, top: str) -> Errors:
    whole_mesh = top == "Mesh"
    if config.tls_version is not None:
        if not whole_mesh:
            yield FieldError(f"{path}.tlsVersion", _MESH_ONLY)
        low, high = config.tls_version.min, config.tls_version.max
        if low in _ORDER and high in _ORDER and _ORDER.index(low) > _ORDER.index(high):
            text = f"min version must be lower than max. Min: {low}, max: {high}"
            yield FieldError(f"{path}.tlsVersion.min", text)
    if config.tls_ciphers is not None and not whole_mesh:
        yield FieldError(f"{path}.tlsCiphers", _MESH_ONLY)
    for index, cipher in enumerate(config.tls_ciphers or ()):
        if cipher not in CIPHERS:
            quoted = ", ".join(f'"{known}"' for known in CIPHERS)
            yield FieldError(f"{path}.tlsCiphers[{index}]", f"tls cipher must be one of [{quoted}]")


_MESH_ONLY = "can only be specified when top-level TargetRef kind is Mesh"


KIND = PolicyKind(
    name="MeshTLS",
    path="meshtlses",
    spec_type=MeshTLS,
    config_type=PolicyConfig,
    short="mtls",
    in_kumactl=True,
    from_is_rules=True,
    decides_paths=True,
    order=300,
    validate=validate,
    warn=policy_checks.warnings,
    description="Whether a proxy accepts plaintext traffic, and its TLS versions and ciphers.",
    # gRPC uses TLS 1.2 or 1.3, whatever it is told, and its servers are always strict.
    grpc_settings=tuple(
        f"{field}.default.{setting}"
        for field in ("from", "rules")
        for setting in (
            "mode",
            *(f"tlsVersion.min={version}" for version in ("TLSAuto", "TLS10", "TLS11", "TLS12")),
            *(f"tlsVersion.max={version}" for version in ("TLSAuto", "TLS13")),
        )
    ),
    example="""
        # backend also accepts plain text from clients that have no proxy.
        name: backend-permissive
        spec:
          targetRef: {kind: Dataplane, labels: {app: backend}}
          rules:
          - default:
              mode: Permissive
    """,
)
