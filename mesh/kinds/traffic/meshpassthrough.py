"""MeshPassthrough: controls which destinations outside the mesh a transparent proxy may reach."""

import ipaddress
from collections.abc import Sequence
from functools import partial
from typing import Literal

import msgspec

from mesh.errors import FieldError
from mesh.kinds import checks, policy_checks
from mesh.kinds.base import Int32, Model, PolicyKind, default
from mesh.kinds.checks import Errors
from mesh.kinds.policy_structs import TargetRef
from mesh.reader import Reader
from mesh.resource import Resource


class PassthroughMatch(Model):
    """An allowed destination outside the mesh.

    Attributes:
        type: Whether `value` is a domain name, an IP address or a CIDR range.
        value: The domain name, IP address or CIDR range. A domain may begin with the wildcard `*.`. The proxy resolves
            the name that a client sends, and connects there, whichever address the client has dialed.
        port: The destination port. By default, all ports. It is required for `mysql`, for a wildcard domain with an
            HTTP protocol, and for every domain in a mesh with `compatibility` 3.0.
        protocol: The protocol that the application speaks. A domain cannot have `tcp` or `mysql`.
    """

    type: Literal["Domain", "IP", "CIDR"]
    value: str
    port: Int32 | None = None
    protocol: Literal["tcp", "tls", "grpc", "http", "http2", "mysql"] = default("tcp")


class PolicyConfig(Model):
    """The traffic that may leave the mesh for destinations that it does not know.

    Attributes:
        passthrough_mode: Whether `All` such traffic is allowed, only the destinations in `appendMatch` (`Matched`, the
            default), or `None`.
        append_match: The allowed destinations for the mode `Matched`. The lists of all MeshPassthroughs that select a
            proxy are concatenated.
    """

    passthrough_mode: Literal["All", "Matched", "None"] | None = None
    append_match: tuple[PassthroughMatch, ...] | None = None


class MeshPassthrough(Model):
    """The destinations outside the mesh that the selected proxies may reach through transparent proxying.

    Attributes:
        target_ref: The proxies that the policy configures. By default, all proxies of the mesh.
    """

    target_ref: TargetRef | None = None
    default: PolicyConfig = msgspec.field(default_factory=PolicyConfig)


_TOP = ("Mesh", "MeshSubset", "Dataplane")
_HTTP = ("http", "http2", "grpc")


def validate(resource: Resource[MeshPassthrough], reader: Reader) -> Errors:
    spec = resource.spec
    yield from policy_checks.top_ref(spec, _TOP)
    matches = spec.default.append_match or ()
    for index, match in enumerate(matches):
        yield from _match(match, f"spec.default.appendMatch[{index}]")
    yield from _conflicts(matches, "spec.default.appendMatch")


def _match(match: PassthroughMatch, path: str) -> Errors:
    if match.port is not None and not 1 <= match.port <= 65535:
        yield FieldError(f"{path}.port", "port must be a valid (1-65535)")
    if match.protocol == "mysql" and match.port is None:
        yield FieldError(f"{path}.port", "port must be defined for MySQL protocol")
    if match.type == "IP" and not checks.is_ip(match.value):
        yield FieldError(f"{path}.value", "provided IP has incorrect value")
    if match.type == "CIDR" and not _is_cidr(match.value):
        yield FieldError(f"{path}.value", "provided CIDR has incorrect value")
    if match.type == "Domain":
        yield from _domain(match, path)


def _domain(match: PassthroughMatch, path: str) -> Errors:
    if match.protocol in ("tcp", "mysql"):
        text = f"protocol {match.protocol} is not supported for a domain"
        yield FieldError(f"{path}.protocol", text)
    if match.value.startswith("*") and match.port is None and match.protocol in _HTTP:
        # Clients send the port with the host, and Envoy matches a host name with one wildcard only.
        yield FieldError(f"{path}.port", "wildcard domains doesn't work for all ports and layer 7 protocol")
    name = match.value.removeprefix("*.")
    if "*" in name:
        yield FieldError(
            f"{path}.value", "provided DNS has incorrect value, partial wildcard is not supported"
        )
    elif checks.is_ip(name) or not checks.is_dns_name(name):
        yield FieldError(f"{path}.value", "provided DNS has incorrect value")


def _is_cidr(value: str) -> bool:
    try:
        ipaddress.ip_network(value, strict=False)
    except ValueError:
        return False
    return "/" in value


def _conflicts(matches: Sequence[PassthroughMatch], path: str) -> Errors:
    """Check that no match is repeated, and that the matches of one filter chain have the same HTTP protocol.

    All domains of a port share a chain, because Envoy selects it before it sees the request.
    """
    protocols: dict[tuple[int | None, str], str] = {}
    seen: set[tuple[int, str, str]] = set()
    for index, match in enumerate(matches):
        if match.protocol in _HTTP:
            target = _chain_target(match)
            known = protocols.setdefault((match.port, target), match.protocol)
            if known != match.protocol:
                ports = "all ports" if match.port is None else f"port {match.port}"
                text = f"must be {known}, which an earlier match uses for {target} on {ports}"
                yield FieldError(f"{path}[{index}].protocol", text)
        if match.port is not None:
            key = (match.port, match.protocol, match.value)
            if key in seen:
                text = f"value {match.value} is already defined for this port and protocol"
                yield FieldError(f"{path}[{index}].value", text)
            seen.add(key)


def _chain_target(match: PassthroughMatch) -> str:
    """Return the destinations of an HTTP match's filter chain: "domains", or a network in its canonical form."""
    if match.type == "Domain":
        return "domains"
    try:
        return str(ipaddress.ip_network(match.value, strict=False))
    except ValueError:
        return match.value


KIND = PolicyKind(
    name="MeshPassthrough",
    path="meshpassthroughs",
    spec_type=MeshPassthrough,
    selectors=("appendMatch",),
    config_type=PolicyConfig,
    short="mp",
    in_kumactl=True,
    order=500,
    validate=validate,
    warn=partial(policy_checks.warnings, old_targets=False),
    description="Which traffic to destinations outside the mesh a proxy allows.",
    protects=False,
    example="""
        # Redirected traffic may leave the mesh only for api.example.com.
        name: only-api
        spec:
          targetRef: {kind: Mesh}
          default:
            passthroughMode: Matched
            appendMatch:
            - {type: Domain, value: api.example.com, port: 443, protocol: tls}
    """,
)
