"""The settings of `raftmesh install transparent-proxy`, with the names of Kuma's (kumactl install transparent-proxy).

One file serves the installation, which redirects the traffic, and the runner, which tells the control plane where it
arrives. Later sources win: files in their order, environment variables, flags.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from ipaddress import IPv4Interface, IPv6Interface, ip_interface
from typing import Any, Final, Literal, NamedTuple

import msgspec
from msgspec import Struct, field

from dp.errors import BadInput
from mesh.formats.yaml_loader import YamlError, load

PREFIXES: Final = ("KUMA_TRANSPARENT_PROXY_", "RAFTMESH_TRANSPARENT_PROXY_")
PORT_MAX: Final = 65535
UID_MAX: Final = 2**32 - 2
ENTRIES_MAX: Final = 1_000
# Settings of Kuma that have no effect here, with what replaces them.
UNUSED: Final = ("ebpf",)

Address = IPv4Interface | IPv6Interface


class Redirected(Struct, rename="camel", forbid_unknown_fields=True):
    """One direction. If ports are included, only these are redirected, and the excluded ports have no effect."""

    enabled: bool = True
    port: int = 0
    include_ports: list[int] = []
    exclude_ports: list[int] = []
    exclude_ports_for_ips: list[str] = field(default=[], name="excludePortsForIPs")
    exclude_ports_for_uids: list[str] = field(default=[], name="excludePortsForUIDs")
    insert_redirect_instead_of_append: bool = False


class Inbound(Redirected):
    """protect_ports: redirected even if other rules forward them (DNAT), as Docker's do for published ports."""

    port: int = 15006
    protect_ports: list[int] = []


class Outbound(Redirected):
    port: int = 15001


class Dns(Struct, rename="camel", forbid_unknown_fields=True):
    """capture_all: queries to any server, not only to those of resolv.conf. tcp: queries by TCP, too; None: unless
    kuma-dp may be the server, which in 2.14 may lack TCP."""

    enabled: bool = False
    capture_all: bool = False
    port: int = 15053
    resolv_config_path: str = "/etc/resolv.conf"
    skip_conntrack_zone_split: bool = False
    tcp: bool | None = None


class VirtualNetworks(Struct, forbid_unknown_fields=True):
    """Each `INTERFACE:RANGE`, such as `br+:172.18.0.0/16`: networks of containers on this host."""

    networks: list[str] = []


class Redirect(Struct, rename="camel", forbid_unknown_fields=True):
    inbound: Inbound = field(default_factory=Inbound)
    outbound: Outbound = field(default_factory=Outbound)
    dns: Dns = field(default_factory=Dns)
    vnet: VirtualNetworks = field(default_factory=VirtualNetworks)


class Retry(Struct, rename="camel", forbid_unknown_fields=True):
    max_retries: int = 4
    sleep_between_retries: str = "2s"


class Log(Struct, forbid_unknown_fields=True):
    enabled: bool = False
    level: int = 7


class Comments(Struct, forbid_unknown_fields=True):
    disabled: bool = False


class Settings(Struct, rename="camel", forbid_unknown_fields=True):
    """kuma_dp_user: the name or UID of the user that runs the proxy. wait: seconds; wait_interval: microseconds."""

    kuma_dp_user: str = field(default="", name="kumaDPUser")
    ip_family_mode: Literal["dualstack", "ipv4"] = "dualstack"
    redirect: Redirect = field(default_factory=Redirect)
    drop_invalid_packets: bool = False
    wait: int = 5
    wait_interval: int = 0
    retry: Retry = field(default_factory=Retry)
    iptables_executables: dict[str, str] = {}
    log: Log = field(default_factory=Log)
    comments: Comments = field(default_factory=Comments)
    store_firewalld: bool = False
    dry_run: bool = False
    verbose: bool = False


class Exclusion(NamedTuple):
    """Traffic of certain users that is not redirected. protocols: tcp, udp; ports and uids as iptables writes them."""

    protocols: tuple[str, ...]
    ports: str
    uids: str


def read_file(text: str, where: str) -> dict[str, Any]:
    """The settings in a file, as a document. Raises BadInput."""
    try:
        document = load(text)
    except YamlError as error:
        raise BadInput(f"{where}: invalid YAML: {error}") from None
    if document is None:
        return {}
    if not isinstance(document, dict):
        raise BadInput(f"{where}: must be a mapping, such as `redirect: {{inbound: {{excludePorts: [22]}}}}`")
    return {key: value for key, value in document.items() if key not in UNUSED}


def from_environment(environ: Mapping[str, str]) -> dict[str, Any]:
    """The settings in variables such as KUMA_TRANSPARENT_PROXY_REDIRECT_INBOUND_EXCLUDE_PORTS=22,80, as a document.

    Raises BadInput for a variable that names no setting.
    """
    paths = {re.sub(r"_", "", "".join(path)).upper(): path for path in _paths(Settings)}
    found: dict[str, Any] = {}
    for variable, value in sorted(environ.items()):
        name = next((variable[len(prefix) :] for prefix in PREFIXES if variable.startswith(prefix)), None)
        if name is None or name.split("_")[0].lower() in UNUSED:
            continue
        path = paths.get(name.replace("_", ""))
        if path is None:
            raise BadInput(f"{variable}: is not a setting of the transparent proxy; remove it")
        put(found, path, value)
    return found


def _paths(struct: type[Struct], before: tuple[str, ...] = ()) -> Iterable[tuple[str, ...]]:
    for each in msgspec.structs.fields(struct):
        path = (*before, each.encode_name)
        if isinstance(each.type, type) and issubclass(each.type, Struct):
            yield from _paths(each.type, path)
        else:
            yield path


def put(document: dict[str, Any], path: Iterable[str], value: Any) -> None:
    """Set one setting, by the names of its key and of those above it."""
    *parents, key = path
    for parent in parents:
        document = document.setdefault(parent, {})
    document[key] = value


def merged(documents: Iterable[Mapping[str, Any]]) -> Settings:
    """The settings of all sources. A list replaces the list before it. Raises BadInput with setting and fault."""
    whole: dict[str, Any] = {}
    for document in documents:
        _merge(whole, document)
    _split_texts(whole, Settings)
    try:
        settings = msgspec.convert(whole, Settings, strict=False)
    except msgspec.ValidationError as error:
        reason, _, where = str(error).partition(" - at `$")
        setting = where.removesuffix("`").removeprefix(".")
        raise BadInput(f"{setting or 'settings'}: {reason[0].lower()}{reason[1:]}") from None
    check(settings)
    return settings


def _merge(whole: dict[str, Any], document: Mapping[str, Any]) -> None:
    for key, value in document.items():
        if isinstance(value, Mapping) and isinstance(whole.get(key), dict):
            _merge(whole[key], value)
        else:
            whole[key] = _copied(value)


def _copied(value: Any) -> Any:
    return {key: _copied(each) for key, each in value.items()} if isinstance(value, Mapping) else value


def _split_texts(document: dict[str, Any], struct: type[Struct]) -> None:
    """Variables and flags have lists as texts with commas."""
    for each in msgspec.structs.fields(struct):
        value = document.get(each.encode_name)
        if isinstance(value, dict) and isinstance(each.type, type) and issubclass(each.type, Struct):
            _split_texts(value, each.type)
        elif isinstance(value, str) and str(each.type).startswith("list"):
            # The ports in `53,3000-5000:106-108` belong together.
            comma = r",(?![^:]*:)" if each.encode_name == "excludePortsForUIDs" else ","
            document[each.encode_name] = [part.strip() for part in re.split(comma, value) if part.strip()]
        elif isinstance(value, str) and str(each.type).startswith("dict"):
            pairs = (part.partition(":") for part in value.split(",") if part.strip())
            document[each.encode_name] = {name.strip(): path.strip() for name, _, path in pairs}


def check(settings: Settings) -> None:
    """Raises BadInput for values that iptables would refuse, or take for something else."""
    redirect = settings.redirect
    for direction, each in (("inbound", redirect.inbound), ("outbound", redirect.outbound)):
        where = f"redirect.{direction}"
        _check_port(f"{where}.port", each.port)
        for name, ports in (("includePorts", each.include_ports), ("excludePorts", each.exclude_ports)):
            _check_length(f"{where}.{name}", ports)
            for port in ports:
                _check_port(f"{where}.{name}", port)
        _check_length(f"{where}.excludePortsForIPs", each.exclude_ports_for_ips)
        for text in each.exclude_ports_for_ips:
            if address(f"{where}.excludePortsForIPs", text).network.prefixlen == 0:
                raise BadInput(
                    f"{where}.excludePortsForIPs: {text!r} excludes everything; set {where}.enabled to false instead"
                )
    if redirect.inbound.exclude_ports_for_uids:
        raise BadInput("redirect.inbound.excludePortsForUIDs: only outbound traffic has a user; remove it")
    _check_length("redirect.inbound.protectPorts", redirect.inbound.protect_ports)
    for port in redirect.inbound.protect_ports:
        _check_port("redirect.inbound.protectPorts", port)
    _check_port("redirect.dns.port", redirect.dns.port)
    _check_length("redirect.outbound.excludePortsForUIDs", redirect.outbound.exclude_ports_for_uids)
    for text in redirect.outbound.exclude_ports_for_uids:
        exclusion(text)
    for text in redirect.vnet.networks:
        virtual_network(text)


def _check_length(where: str, values: list[Any]) -> None:
    if len(values) > ENTRIES_MAX:
        raise BadInput(f"{where}: has {len(values)} entries; at most {ENTRIES_MAX} are allowed")


def _check_port(where: str, port: int) -> None:
    if not 1 <= port <= PORT_MAX:
        raise BadInput(f"{where}: {port} is not a port; use 1 to {PORT_MAX}")


def address(where: str, text: str) -> Address:
    """An address or range. Raises BadInput."""
    try:
        return ip_interface(text)
    except ValueError:
        raise BadInput(f"{where}: {text!r} is neither an address nor a range such as 10.0.0.0/8") from None


def virtual_network(text: str) -> tuple[str, Address]:
    """The interface and the range of `br+:172.18.0.0/16`. Raises BadInput."""
    where = "redirect.vnet.networks"
    interface, separator, network = text.partition(":")
    if not separator or not re.fullmatch(r"[A-Za-z0-9_.@-]{1,15}\+?", interface):
        raise BadInput(f"{where}: {text!r} must be INTERFACE:RANGE, such as docker0:172.17.0.0/16")
    return interface, address(where, network)


def exclusion(text: str) -> Exclusion:
    """`[PROTOCOL:][PORTS:]UIDS`: tcp:22:1000-2000, 53,3000-5000:106-108, 1003; `*` means all protocols or ports."""
    where = "redirect.outbound.excludePortsForUIDs"
    *before, uids = text.split(":")
    ports = before.pop() if before else "*"
    protocol = before.pop() if before else "*"
    if before or protocol not in ("*", "", "tcp", "udp"):
        raise BadInput(f"{where}: {text!r} must be [PROTOCOL:][PORTS:]UIDS, such as tcp:22:1000-2000")
    first, _, last = uids.partition("-")
    for uid in (first, last or first):
        if not uid.isdecimal() or int(uid) > UID_MAX:
            raise BadInput(
                f"{where}: {uid!r} in {text!r} is not a user ID; name one UID or a range like 1000-2000"
            )
    protocols = ("tcp", "udp") if protocol in ("*", "") else (protocol,)
    if ports in ("*", ""):
        return Exclusion(protocols, f"1:{PORT_MAX}", uids)
    for port in re.split("[-,]", ports):
        if not port.isdecimal() or not 1 <= int(port) <= PORT_MAX:
            raise BadInput(f"{where}: {port!r} in {text!r} is not a port; use 1 to {PORT_MAX}")
    return Exclusion(protocols, ports.replace("-", ":"), uids)
