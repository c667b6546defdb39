"""Kuma's labels and annotations, of 2.14 and 3.0: what each means here, and how its value is read. Pure.

docs/reference/annotations.md is generated from KEYS.
"""

import difflib
import re
from collections.abc import Callable, Iterator, Mapping
from ipaddress import ip_interface
from typing import Any, Final, Literal, NamedTuple

from dp.envoy.process import ENVOY_LOG_LEVELS
from dp.errors import BadInput
from dp.transparent_proxy.settings import ENTRIES_MAX, exclusion
from kube.pods.annotations import GATEWAY as GATEWAY
from kube.pods.annotations import INJECTION as INJECTION
from kube.pods.annotations import SWITCHES
from mesh.formats.durations import parse_s
from mesh.resource import PROXYLESS

VALUE_CHARS_MAX: Final = 64 << 10
KEY_CHARS_MAX: Final = 317  # the API server refuses longer ones, after the webhook
NAMES_MAX: Final = 32
DRAIN_S_MAX: Final = 86_400
CONCURRENCY_MAX: Final = 1024
_NAME: Final = re.compile(r"[a-z0-9]([-.a-z0-9]{0,251}[a-z0-9])?")
_OF_KUMA: Final = re.compile(r"([^/]*\.)?kuma\.io/")


class Refused(Exception):
    """The injector rejects a pod. The message names the field, the problem and the remedy.

    Attributes:
        code: The HTTP status of the admission response.
    """

    def __init__(self, message: str, code: int = 422) -> None:
        super().__init__(message)
        self.code = code


# --- values: each function raises ValueError, which says what is allowed ------------------------------


def switch(text: str) -> bool:
    """Parse a Boolean label or annotation: enabled, true or yes; or disabled, false or no. Raises ValueError."""
    if text not in SWITCHES:
        raise ValueError("must be enabled or disabled (or true, false, yes, no)")
    return SWITCHES[text]


def _number(least: int, most: int, what: str = "a port") -> Callable[[str], int]:
    def parse(text: str) -> int:
        if not re.fullmatch("[0-9]{1,9}", text) or not least <= int(text) <= most:
            raise ValueError(f"must be {what} from {least} to {most}")
        return int(text)

    return parse


def _one_of(*allowed: str) -> Callable[[str], str]:
    def parse(text: str) -> str:
        if text not in allowed:
            raise ValueError(f"must be one of {', '.join(allowed)}")
        return text

    return parse


def _list(
    item: Callable[[str], Any], separator: str = ",", most: int = ENTRIES_MAX
) -> Callable[[str], list[Any]]:
    def parse(text: str) -> list[Any]:
        items = [entry.strip() for entry in text.split(separator) if entry.strip()]
        if len(items) > most:
            raise ValueError(f"must have at most {most} entries")
        try:
            return [item(entry) for entry in items]
        except ValueError as error:
            raise ValueError(f"each of its entries, separated by {separator!r}, {error}") from None

    return parse


def _name(text: str) -> str:
    if not _NAME.fullmatch(text):
        raise ValueError("must be a name of lower-case letters, digits, '-' and '.'")
    return text


def _range(text: str) -> str:
    try:
        is_valid = ip_interface(text).network.prefixlen > 0 and "%" not in text
    except ValueError:
        is_valid = False
    if not is_valid:
        raise ValueError("must be an address, or a range such as 10.0.0.0/8 that is not all addresses")
    return text


def _ports_of_users(text: str) -> str:
    try:
        exclusion(text)
    except BadInput:
        raise ValueError("must be [PROTOCOL:][PORTS:]UIDS, such as tcp:443:1000") from None
    return text


def _variable(text: str) -> tuple[str, str]:
    name, separator, value = text.partition("=")
    if not separator or not re.fullmatch(r"[-._a-zA-Z][-._a-zA-Z0-9]*", name):
        raise ValueError("must be NAME=VALUE")
    return name, value


def _component_level(text: str) -> str:
    component, _, level = text.partition(":")
    if not re.fullmatch(r"[a-z0-9_]+", component) or level not in ENVOY_LOG_LEVELS:
        raise ValueError("must be COMPONENT:LEVEL, such as upstream:debug")
    return text


def _drain_time(text: str) -> float:
    try:
        if (seconds := parse_s(text)) <= DRAIN_S_MAX:
            return seconds
    except ValueError:
        pass
    raise ValueError("must be a duration of at most 24h, such as 30s")


def _gateway(text: str) -> bool | str:
    if text not in (*SWITCHES, "provided", "builtin"):
        raise ValueError("must be enabled, builtin or disabled")
    return SWITCHES.get(text, text)


_PORT: Final = _number(1, 65535)
_PORT_OR_ZERO: Final = _number(0, 65535)

# --- the table -----------------------------------------------------------------------------------------

Place = Literal["Namespace label", "Pod label", "Pod annotation", "Service label", "Service annotation"]


class Key(NamedTuple):
    """The declaration of a known label or annotation.

    Attributes:
        name: The key, or a prefix that ends with `*`.
        meaning: Its description in the documentation.
        parse: Parses the value of a pod annotation.
        ignored: Why it has no effect, which causes a warning; "" if it has one.
        harmless: Values of an ignored key that describe the actual behaviour, and so cause no warning.
    """

    name: str
    meaning: str = ""
    parse: Callable[[str], Any] = str
    ignored: str = ""
    harmless: tuple[Any, ...] = ()
    place: Place = "Pod annotation"


KEYS: Final[list[Key]] = []


def _key(name: str, meaning: str, parse: Callable[[str], Any] = str, place: Place = "Pod annotation") -> str:
    KEYS.append(Key(name, meaning, parse, place=place))
    return name


def _ignored(name: str, why: str, parse: Callable[[str], Any] = str, *harmless: Any) -> None:
    KEYS.append(Key(name, "", parse, why, harmless))


_key(
    INJECTION,
    "`enabled`: all new pods get a sidecar. `disabled`: only those that ask for one. Without it, none does",
    place="Namespace label",
)
_key(INJECTION, "`enabled` or `disabled`; overrides the namespace", place="Pod label")
MESH: Final = _key("kuma.io/mesh", "the mesh of its pods and Services; `default`", place="Namespace label")
_key(MESH, "overrides the namespace", place="Pod label")
WORKLOAD: Final = _key(
    "kuma.io/workload", "must not be set, because the control plane computes it", place="Pod label"
)
ZONE_PROXY: Final = _key(
    "k8s.kuma.io/zone-proxy-type", "the pod is admitted before its mesh exists", place="Pod label"
)
_key(MESH, "overrides the namespace", place="Service label")
_key(ZONE_PROXY, "`ingress` or `egress`: its pods are zone proxies", place="Service label")
_key("kuma.io/ignore", "no inbound and no MeshService is made from it", place="Service annotation")
_key(
    "PORT.service.kuma.io/protocol",
    "the protocol of a port without `appProtocol`",
    place="Service annotation",
)

_key(MESH, "as the label, which takes precedence; deprecated")
_key(
    GATEWAY,
    "`enabled`: a delegated gateway, whose inbound traffic is not redirected. `builtin`: the pod runs its own proxy",
    _gateway,
)
_key("kuma.io/ingress", "`enabled`: a pod of the system namespace that runs a zone ingress", switch)
_key("kuma.io/egress", "`enabled`: a pod of the system namespace that runs a zone egress", switch)
_key("kuma.io/ingress-public-address", "the address at which other zones reach that ingress")
_key("kuma.io/ingress-public-port", "its port", _PORT)
TAGS: Final = _key("kuma.io/tags", "the tags of a built-in gateway, as a JSON object")
_key("kuma.io/reachable-backends", "YAML with `refs`: what the pod calls; everything")
_key(
    "raftmesh.io/outbound-loading",
    "`All` or `OnDemand`: when the sidecar loads destinations; as the Mesh says",
)
_key(
    PROXYLESS,
    "`enabled`: the pod gets no Envoy and no redirection, because it uses [proxyless gRPC](../traffic/proxyless.md)",
    switch,
)
_key(
    "kuma.io/transparent-proxying-reachable-services",
    "the services that the pod calls, as a comma-separated list of `kuma.io/service` tags",
)
_key(
    "kuma.io/direct-access-services",
    "the services whose pods it calls by address, comma-separated; `*` for all",
)
_key("prometheus.metrics.kuma.io/*", "`port`, `path` and `aggregate-NAME-…` override `Mesh.metrics`")

EXCLUDE_INBOUND_PORTS: Final = _key(
    "traffic.kuma.io/exclude-inbound-ports", "ports that are not redirected, comma-separated", _list(_PORT)
)
EXCLUDE_OUTBOUND_PORTS: Final = _key(
    "traffic.kuma.io/exclude-outbound-ports", "destination ports that are not redirected", _list(_PORT)
)
EXCLUDE_INBOUND_IPS: Final = _key(
    "traffic.kuma.io/exclude-inbound-ips", "source addresses or ranges that are not redirected", _list(_range)
)
EXCLUDE_OUTBOUND_IPS: Final = _key(
    "traffic.kuma.io/exclude-outbound-ips",
    "destination addresses or ranges that are not redirected",
    _list(_range),
)
EXCLUDE_USERS: Final = _key(
    "traffic.kuma.io/exclude-outbound-ports-for-uids",
    "such as `tcp:443:1000;udp:53:1001`",
    _list(_ports_of_users, ";"),
)
DROP_INVALID: Final = _key(
    "traffic.kuma.io/drop-invalid-packets", "drop what connection tracking marks as invalid; off", switch
)
IPTABLES_LOGS: Final = _key("traffic.kuma.io/iptables-logs", "log packets in the kernel's log; off", switch)
CONFIG_MAP: Final = _key(
    "traffic.kuma.io/transparent-proxy-configmap-name",
    "a ConfigMap of the pod's namespace whose `config.yaml` has settings of redirection; they take precedence",
    _name,
)
REDIRECTION: Final = _key(
    "raftmesh.io/redirection",
    "`InitContainer` or [`NodeAgent`](../howto/pod-security.md): who installs the rules; as the settings say",
    _one_of("InitContainer", "NodeAgent"),
)
IP_FAMILY: Final = _key(
    "kuma.io/transparent-proxying-ip-family-mode",
    "`dualstack` (default) or `ipv4`",
    _one_of("dualstack", "ipv4"),
)
INBOUND_PORT: Final = _key(
    "kuma.io/transparent-proxying-inbound-port", "Envoy's port for inbound traffic; 15006", _PORT
)
OUTBOUND_PORT: Final = _key(
    "kuma.io/transparent-proxying-outbound-port", "Envoy's port for outbound traffic; 15001", _PORT
)
DNS: Final = _key("kuma.io/builtin-dns", "the sidecar resolves mesh names, and forwards others; on", switch)
DNS_PORT: Final = _key("kuma.io/builtin-dns-port", "its port; 15053", _PORT)

PROBE_PORT: Final = _key(
    "kuma.io/application-probe-proxy-port",
    "where the kubelet's probes and hooks go instead; 9001. With 0, HTTP probes become virtual probes",
    _PORT_OR_ZERO,
)
FORWARD_SCRAPES: Final = _key(
    "raftmesh.io/forward-scrapes",
    "whether the path in the annotations `prometheus.io/*` is served at that port too, without mTLS; on",
    switch,
)
VIRTUAL_PROBES: Final = _key(
    "kuma.io/virtual-probes", "whether Envoy serves the HTTP probes if that port is 0", switch
)
VIRTUAL_PORT: Final = _key("kuma.io/virtual-probes-port", "their port; 9000", _PORT)
VARIABLES: Final = _key(
    "kuma.io/sidecar-env-vars",
    "`A=1;B=2`: environment variables of the sidecar, which override the injected ones",
    _list(_variable, ";"),
)
CONCURRENCY: Final = _key(
    "kuma.io/sidecar-proxy-concurrency",
    "Envoy's worker threads; the sidecar's CPU limit, and at least 2. 0: one for each CPU",
    _number(0, CONCURRENCY_MAX, "a number"),
)
DRAIN_TIME: Final = _key(
    "kuma.io/sidecar-drain-time", "the longest wait for callers when the pod terminates; 30s", _drain_time
)
LOG_LEVEL: Final = _key("kuma.io/envoy-log-level", "`info`", _one_of(*ENVOY_LOG_LEVELS))
COMPONENT_LOG_LEVEL: Final = _key(
    "kuma.io/envoy-component-log-level", "such as `upstream:debug,rbac:debug`", _list(_component_level)
)
ADMIN_PORT: Final = _key(
    "kuma.io/envoy-admin-port", "where the control plane reaches Envoy's admin API; 9901", _PORT_OR_ZERO
)
PATCHES: Final = _key(
    "kuma.io/container-patches",
    "names of ContainerPatches, comma-separated; applied after those of the settings",
    _list(_name, most=NAMES_MAX),
)
SPIRE: Final = _key(
    "k8s.kuma.io/spire-support", "mount the SPIRE agent's socket by its CSI driver; off", switch
)
INJECTED: Final = _key("kuma.io/sidecar-injected", "written by the injector")
SIDECAR_UID: Final = _key("kuma.io/sidecar-uid", "written by the injector")

_ALWAYS_FIRST: Final = "the sidecar always starts, and is ready, before the pod's own containers"
REDIRECTED: Final = "kuma.io/transparent-proxying"
_ignored(INJECTION, "it must be a label")
_ignored(
    REDIRECTED, "the traffic of a pod is always redirected; exclude ports or addresses instead", switch, True
)
_ignored("kuma.io/init-first", _ALWAYS_FIRST, switch, True)
_ignored("kuma.io/wait-for-dataplane-ready", _ALWAYS_FIRST, switch, True)
_ignored(
    "kuma.io/service-account-token-volume", "the sidecar gets a token of its own, which is bound to the pod"
)
_ignored(
    "kuma.io/builtin-dns-logging", "the sidecar does not log queries; it has metrics for them", switch, False
)
_ignored("kuma.io/xds-transport-protocol-variant", "the sidecar always uses delta xDS", str, "DELTA_GRPC")
_ignored(
    "kuma.io/transparent-proxying-ebpf*",
    "traffic is redirected with iptables",
    str,
    "disabled",
    "false",
    "no",
)
_ignored(
    "traffic.kuma.io/transparent-proxy-config",
    f"put such settings into a ConfigMap, and name it in {CONFIG_MAP}",
)

PORTS: Final = (INBOUND_PORT, OUTBOUND_PORT, DNS_PORT, ADMIN_PORT, PROBE_PORT, VIRTUAL_PORT)
_ANNOTATIONS: Final = {key.name: key for key in KEYS if key.place == "Pod annotation"}
_POD_LABELS: Final = frozenset(key.name for key in KEYS if key.place == "Pod label")


def _annotation(name: str) -> Key | None:
    by_prefix = (
        key for key in _ANNOTATIONS.values() if key.name[-1] == "*" and name.startswith(key.name[:-1])
    )
    return _ANNOTATIONS.get(name) or next(by_prefix, None)


def read_value(where: str, name: str, text: str, parse: Callable[[str], Any]) -> Any:
    """Parse the value of one pod label or annotation. Raises Refused, naming the field, if it is invalid."""
    try:
        if len(text) > VALUE_CHARS_MAX:
            raise ValueError(f"must have at most {VALUE_CHARS_MAX} characters")
        return parse(text)
    except ValueError as error:
        shown = "" if name == VARIABLES else f"{text[:60]!r} is invalid: "  # variables may be secret
        raise Refused(f"metadata.{where}[{name}]: {shown}{error}") from None


def read_annotations(annotations: Mapping[str, str]) -> dict[str, Any]:
    """Parse a pod's known mesh annotations, and return their values by name. Raises Refused, listing invalid ones."""
    values, errors = {}, []
    for name, text in sorted(annotations.items()):
        if (key := _annotation(name)) is not None:
            try:
                values[name] = read_value("annotations", name, text, key.parse)
            except Refused as error:
                errors.append(str(error))
    if errors:
        raise Refused("; ".join(errors[:NAMES_MAX]))
    return values


def without_effect(
    labels: Mapping[str, str], annotations: Mapping[str, str], values: Mapping[str, Any]
) -> Iterator[str]:
    """Yield a warning for each Kuma label or annotation on a pod that has no effect.

    Args:
        values: The result of `read_annotations`.
    """
    names = (name for name in annotations if len(name) <= KEY_CHARS_MAX and _OF_KUMA.match(name))
    for name in sorted(names)[: 2 * len(KEYS)]:
        key = _annotation(name)
        if key is None:
            similar = difflib.get_close_matches(name, _ANNOTATIONS, 1, 0.85)
            hint = f"; did you mean {similar[0]}?" if similar else ""
            yield f"annotation {name} has no effect: it is not known for pods{hint}"
        elif key.ignored and values[name] not in key.harmless:
            yield f"annotation {name} has no effect: {key.ignored}"
    if MESH in annotations:
        yield f"annotation {MESH} is deprecated; use the label"
    for name in sorted(labels.keys() - _POD_LABELS):
        if _annotation(name) is not None:
            yield f"label {name} has no effect: it must be an annotation"
