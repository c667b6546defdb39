"""Declares the restricted effects that depend on a field's value, such as an endpoint with a loopback address.

Values are in JSON form, and may not have been validated yet.
"""

import ipaddress
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, NamedTuple

from mesh.confinement import effects
from mesh.confinement.command_operators import restricted_in_format
from mesh.confinement.effects import Effect
from mesh.documents.json_form import texts_in
from mesh.formats.durations import parse_ns
from mesh.kinds.proxies.addresses import is_local

_REPETITIONS_MAX = 100
_INTERVAL_MS_MIN = 100


class Context(NamedTuple):
    """The facts outside a spec that determine whether its values need extra privileges.

    Attributes:
        reaches_egress: Whether the resource can apply to a ZoneEgress. That of a namespace or another zone cannot.
        admin_port: The port of Envoy's admin interface.
        trusted_domains: The domains whose DNS records no tenant controls; "*" for all.
    """

    reaches_egress: bool = False
    admin_port: int = 0
    trusted_domains: tuple[str, ...] = ("*",)


@dataclass(frozen=True, eq=False)
class Condition:
    """An effect that depends on the value of a field.

    Attributes:
        subject: The values that have the effect, as the subject of a sentence.
        test: Returns something true if a value has the effect. A text names the offending part of the value.
        only_if_new: An author may keep such a value if the stored resource has it.
    """

    effect: Effect
    subject: str
    remedy: str
    test: Callable[[Any, Context], bool | str]
    only_if_new: bool = False


def _restricted_operator(value: Any, context: Context) -> str:
    return next((operator for _, text in texts_in(value) for operator in restricted_in_format(text)), "")


def _is_short(interval: str, context: Context) -> bool:
    try:
        return parse_ns(interval) < _INTERVAL_MS_MIN * 10**6
    except ValueError:
        return True


def _unverified_hosts(spec: Any, context: Context) -> str:
    """Return the endpoints of an external service that its author's DNS server could direct anywhere."""
    tls = spec.get("tls") or {}
    verification = tls.get("verification") or {}
    # With a CA of its choice, the author could accept the self-signed certificate of a local server.
    if (
        tls.get("enabled")
        and verification.get("mode", "Secured") == "Secured"
        and "caCert" not in verification
    ):
        return ""
    return ", ".join(
        f"{endpoint.get('address')}:{endpoint.get('port')}"
        for endpoint in spec.get("endpoints") or ()
        if _is_untrusted_name(endpoint.get("address") or "", context.trusted_domains)
    )


def _is_untrusted_name(address: str, domains: tuple[str, ...]) -> bool:
    try:
        ipaddress.ip_address(address)
    except ValueError:
        name = "." + address.lower().removesuffix(".")
        return not any(domain == "*" or name.endswith("." + domain.lower().strip("*.")) for domain in domains)
    return False


def _ca_file(field: str) -> Condition:
    def file_name(conf: Any, context: Context) -> bool | str:
        source = conf.get(field) if isinstance(conf, Mapping) else None
        return isinstance(source, Mapping) and source.get("file") is not None and repr(source["file"])

    return Condition(effects.SHARED_HOSTS, f"a {field} file", "use a Secret", file_name, only_if_new=True)


FORMAT = Condition(
    effects.ENVIRONMENT,
    "a command operator that is not on the allow list",
    "remove it, or write %% for a percent sign",
    _restricted_operator,
)
# The health checks of external services run on the ZoneEgress.
EGRESS_FORMAT = Condition(
    effects.SHARED_HOSTS,
    "in a mesh-wide health check, a command operator that is not on the allow list",
    FORMAT.remedy,
    lambda value, context: context.reaches_egress and _restricted_operator(value, context),
)
ANY_OPERATOR = Condition(effects.CALLER_DATA, "a value with '%'", "remove it", lambda value, _: "%" in value)
LOCAL_ADDRESS = Condition(
    effects.SHARED_HOSTS,
    "a loopback or link-local address",
    "use another address",
    lambda value, _: is_local(value),
)
# Any name may resolve to loopback, and the admin interface can show the proxy's token.
ADMIN_PORT = Condition(
    effects.SHARED_HOSTS,
    "the port of Envoy's admin interface",
    "use another port",
    lambda port, context: port == context.admin_port,
)
UNVERIFIED_HOST = Condition(
    effects.SHARED_HOSTS,
    "in the strict profile, an endpoint's host name that could resolve to a local address",
    "use an IP address, or TLS that the system's CAs verify, or have its domain added to access.trustedDomains",
    _unverified_hosts,
    only_if_new=True,
)
CA_FILES = (_ca_file("cert"), _ca_file("key"))
# Unlike the files of a Mesh, these count even if they are unchanged, because the author chooses the trust domain.
REPLICA_SOURCE = Condition(
    effects.SHARED_HOSTS,
    "a file or variable of the replicas",
    "use a Secret",
    lambda source_type, _: source_type not in ("Secret", "InsecureInline"),
)
OTEL_VARIABLES = Condition(
    effects.ENVIRONMENT,
    "a backend that gets the credentials in OTEL_* variables",
    "set spec.env.mode to Disabled",
    lambda spec, _: (spec.get("env") or {}).get("mode") != "Disabled",
)
CROSS_MESH = Condition(effects.ALL_MESHES, "a cross-mesh listener", "remove it", lambda value, _: bool(value))
MANY_REPETITIONS = Condition(
    effects.LOAD, f"a number above {_REPETITIONS_MAX}", "lower it", lambda count, _: count > _REPETITIONS_MAX
)
SHORT_INTERVAL = Condition(effects.LOAD, f"an interval below {_INTERVAL_MS_MIN}ms", "raise it", _is_short)
