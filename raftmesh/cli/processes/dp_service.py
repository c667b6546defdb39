"""`raftmesh dp run` without a file: flags describe the proxy of a local process, an ingress or an egress."""

import contextlib
import errno
import logging
import socket
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any
from urllib.parse import urlsplit

from dp.errors import BadInput, Busy
from dp.host.address import wait_for_address
from dp.host.checks import is_loopback
from dp.options import INGRESS_PORT, Options
from mesh.formats.dns_names import is_1035_label
from mesh.proxies.types import SIDECAR
from raftmesh.cli.parameters import flag
from raftmesh.cli.processes.dp_checks import CheckFlags, checks_field
from raftmesh.cli.processes.dp_dataplane import (
    EGRESS_PORT,
    LOOPBACK,
    OUTBOUND_SYNTAX,
    PORT_SYNTAX,
    PROTOCOL_HELP,
    egress_dataplane,
    inbounds_beside,
    name_on_host,
    parse_labels,
    parse_outbound,
    parse_ports,
    protocol_warnings,
)
from raftmesh.cli.processes.dp_flags import RunFlags
from raftmesh.cli.processes.dp_variables import read_variables

log = logging.getLogger("raftmesh.dp")

BYPASS_PROBE_S = 0.2
type Listeners = Sequence[Mapping[str, Any]]


@dataclass(frozen=True)
class ServiceFlags(CheckFlags):
    """The flags that describe the Dataplane of SERVICE, a zone ingress or an egress."""

    ports: Sequence[str] = flag(
        "--port",
        multiple=True,
        metavar=PORT_SYNTAX,
        help="a port of SERVICE, such as 8080 or 5432/tcp; 8080:8081 if this instance listens on 127.0.0.1:8081; "
        "can be repeated",
    )
    protocol: str = flag("--protocol", default="", help=PROTOCOL_HELP)
    outbounds: Sequence[str] = flag(
        "--outbound",
        multiple=True,
        metavar=OUTBOUND_SYNTAX,
        help="a port on 127.0.0.1 that forwards to another service, such as 10001=backend:8080; can be repeated",
    )
    labels: Sequence[str] = flag(
        "--label",
        multiple=True,
        metavar="K=V",
        help="a label by which policies select the proxy; can be repeated",
    )
    address: str = flag(
        "--address", default="", help="this host's address for other proxies (default: detected)"
    )
    listen_ports: Sequence[int] = flag(
        "--listen-port",
        type=int,
        multiple=True,
        metavar="PORT",
        help="where other proxies reach this one, once for each --port (default: 28080 for an application on 8080, "
        "10001 for a zone ingress, 10002 for an egress)",
    )
    advertise: str = flag(
        "--advertise",
        default="",
        metavar="HOST[:PORT]",
        help="where other zones reach a zone ingress, such as a load balancer (default: its own address and port)",
    )


def check_flags(service: str | None, described: ServiceFlags, flags: RunFlags) -> None:
    """Raise BadInput if a flag would have no effect, with or without a service."""
    if described.advertise:
        raise BadInput("--advertise: needs --proxy-type ingress, without SERVICE or --dataplane-file")
    if service is None:
        if any(vars(described).values()):
            raise BadInput(
                "--port, --protocol, --outbound, --label, --address, --listen-port and --check: need the name of a "
                "service, as in `raftmesh dp run backend --port 8080`"
            )
        return
    if not is_1035_label(service):
        raise BadInput(
            "SERVICE: must be a DNS label of lowercase letters, digits and dashes, such as backend"
        )
    excluded = {
        "--dataplane-file": flags.dataplane_file,
        "--dataplane": flags.dataplane,
        "--dataplane-var": flags.dataplane_var,
        "--proxy-type": flags.proxy_type != SIDECAR,
        "--pod": flags.pod,
    }
    if given := [name for name, value in excluded.items() if value]:
        raise BadInput(f"{', '.join(given)}: cannot be combined with SERVICE; omit one of them")
    if described.protocol and not described.ports:
        raise BadInput("--protocol: needs --port")
    if described.listen_ports and not _has_own_ports(flags):
        raise BadInput("--listen-port: has no effect with --transparent-proxy or --proxyless; omit it")
    if (described.outbounds or described.checks) and flags.proxyless:
        raise BadInput(
            f"{'--outbound' if described.outbounds else '--check'}: needs an Envoy; omit it, or --proxyless"
        )
    if _has_own_ports(flags) and not (described.ports or described.outbounds or flags.bind_outbounds):
        raise BadInput(f"{service}: specify its port with --port, or a service that it calls with --outbound")


def _has_own_ports(flags: RunFlags) -> bool:
    """Return whether Envoy opens the inbound ports itself, beside those of the application."""
    return not (flags.transparent_proxy or flags.transparent_proxy_config or flags.proxyless)


def dataplane_of(service: str, described: ServiceFlags, flags: RunFlags) -> dict[str, Any]:
    """Return the Dataplane; its address is "" until `with_address` has detected one. Raises BadInput."""
    ports = parse_ports(service, described.ports, described.protocol)
    for warning in protocol_warnings(ports):
        log.warning("%s", warning)
    outbounds = [parse_outbound(text) for text in described.outbounds]
    if _has_own_ports(flags):
        inbounds = inbounds_beside(ports, described.listen_ports)
    else:
        inbounds = [port.inbound() for port in ports]
    checks = checks_field(described, has_ports=bool(ports))
    labels = parse_labels(described.labels)
    if not ports:
        # Without an inbound, this label gives the proxy its identity.
        labels["kuma.io/workload"] = service
    # Two instances on one machine cannot have the same local port, so it tells them apart.
    local_ports = [port.app_port for port in ports] + [outbound["port"] for outbound in outbounds]
    suffix = f"-{local_ports[0]}" if local_ports else ""
    return {
        "type": "Dataplane",
        "mesh": flags.mesh or "default",
        "name": flags.name or name_on_host(service) + suffix,
        "labels": labels,
        "networking": {"address": described.address, "inbound": inbounds, "outbound": outbounds} | checks,
    }


def with_address(options: Options, flags: RunFlags) -> Options:
    """Complete the Dataplane with this host's address, and check its ports. Raises BadInput, Busy."""
    assert options.resource is not None
    networking = dict(options.resource["networking"])
    networking["address"] = networking["address"] or wait_for_address(options)
    inbounds = networking["inbound"] if _has_own_ports(flags) else []
    _check_ports(options, networking["address"], inbounds, networking["outbound"])
    return replace(options, resource={**options.resource, "networking": networking})


def _check_ports(options: Options, address: str, inbounds: Listeners, outbounds: Listeners = ()) -> None:
    # The Envoy of the previous runner may still have the ports.
    if not options.keep_envoy and (problems := list(_port_problems(address, inbounds, outbounds))):
        raise Busy("; ".join(problems))


def _port_problems(address: str, inbounds: Listeners, outbounds: Listeners) -> Iterator[str]:
    """Yield an error for each port that is not free. Envoy would silently share one with another (SO_REUSEPORT)."""
    listeners = [("--listen-port", address, inbound["port"]) for inbound in inbounds]
    listeners += [("--outbound", LOOPBACK, outbound["port"]) for outbound in outbounds]
    applications = {(LOOPBACK, inbound.get("servicePort")) for inbound in inbounds}
    # The sockets stay open until the end, which also finds a port that two flags name.
    with contextlib.ExitStack() as sockets:
        for option, host, port in listeners:
            if (host, port) in applications:
                yield f"{option}: {host}:{port} is the application's own port; choose another one"
                continue
            try:
                probe = sockets.enter_context(
                    socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET)
                )
                probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                probe.bind((host, port))
                probe.listen()
            except OSError as error:
                if error.errno == errno.EADDRINUSE:
                    yield f"{option}: {host}:{port} is in use; stop the process that has it, or choose another port"
                elif error.errno == errno.EACCES:
                    yield f"{option}: only root may listen on port {port}; choose one above 1023"
                else:
                    raise BadInput(
                        f"--address {host}: {error.strerror}; specify an address of this host"
                    ) from None


def log_ports(options: Options, flags: RunFlags) -> None:
    """Log the proxy's ports and the permissions that it needs, and warn if callers can bypass it."""
    assert options.resource is not None
    networking = options.resource["networking"]
    address = networking["address"]
    for command in _allow_commands(options.resource):
        log.info("if the mesh denies a call of this proxy, allow it with `%s`", command)
    for inbound in networking["inbound"] if _has_own_ports(flags) else ():
        app_port = inbound["servicePort"]
        log.info(
            "%s: passes calls from %s:%d to %s:%d", options.name, address, inbound["port"], LOOPBACK, app_port
        )
        if is_loopback(address) or app_port == inbound["port"]:
            continue
        with contextlib.suppress(OSError), socket.create_connection((address, app_port), BYPASS_PROBE_S):
            log.warning(
                "--port: the application also listens on %s:%d, where clients bypass mTLS and permissions; let it "
                "listen only on %s",
                address,
                app_port,
                LOOPBACK,
            )


def _allow_commands(dataplane: Mapping[str, Any]) -> Iterator[str]:
    """Yield the command that allows the calls to each service of this zone for which a proxy has an outbound."""
    networking, mesh = dataplane["networking"], dataplane["mesh"]
    inbounds = networking["inbound"]
    caller = inbounds[0]["tags"]["kuma.io/service"] if inbounds else dataplane["labels"]["kuma.io/workload"]
    option = "" if mesh == "default" else f" --mesh {mesh}"
    for server in dict.fromkeys(outbound["backendRef"].get("name") for outbound in networking["outbound"]):
        if server:
            yield f"raftmesh mesh allow {caller} --to {server}{option}"


# --- `--proxy-type ingress` or `egress` without a file -------------------------------------------


def describes_zone_proxy(described: ServiceFlags, flags: RunFlags) -> bool:
    """Return whether the flags ask for an ingress or egress that has neither a file nor a stored resource."""
    if flags.proxy_type == SIDECAR or flags.dataplane_file or flags.dataplane or flags.pod:
        return False
    if not flags.name or any((*vars(described).values(), flags.join_token, flags.join_token_file)):
        return True
    # As in kuma-dp, a name refers to a stored ZoneIngress or ZoneEgress, if there is a way to connect as that one.
    variables = read_variables()
    has_address = flags.cp_addresses or variables.control_plane_url
    has_trust = flags.ca_cert_file or variables.control_plane_ca_cert or flags.skip_verify
    return not (has_address or has_trust or flags.dataplane_token or flags.dataplane_token_file)


def _only_port(described: ServiceFlags, default: int, proxy: str) -> int:
    port, *other_ports = described.listen_ports or (default,)
    if other_ports or not 0 < port <= 65535:
        raise BadInput(f"--listen-port: {proxy} has one port, between 1 and 65535")
    return port


def egress_of(described: ServiceFlags, flags: RunFlags) -> dict[str, Any]:
    """Return the Dataplane of an egress; its address is "" until `with_egress_address`. Raises BadInput."""
    if (
        described.ports
        or described.protocol
        or described.outbounds
        or described.labels
        or described.advertise
    ):
        raise BadInput(
            "--port, --protocol, --outbound, --label and --advertise: do not apply to an egress; "
            "use --address and --listen-port"
        )
    checks_field(described, has_ports=False)
    port = _only_port(described, EGRESS_PORT, "an egress")
    name = flags.name or f"{name_on_host('egress')}-{port}"
    return egress_dataplane(flags.mesh or "default", name, described.address, port)


def with_egress_address(options: Options) -> Options:
    """Complete the egress with this host's address, and check its port. Raises BadInput, Busy."""
    assert options.resource is not None
    networking = options.resource["networking"]
    address = networking["address"] or wait_for_address(options)
    _check_ports(options, address, networking["listeners"])
    (listener,) = networking["listeners"]
    log.info("%s: the proxies of its zone connect to %s, port %d", options.name, address, listener["port"])
    return replace(options, resource=egress_dataplane(options.mesh, options.name, address, listener["port"]))


def ingress_of(described: ServiceFlags, flags: RunFlags) -> dict[str, Any]:
    """Return the ZoneIngress; its addresses may be "" until `with_ingress_address`. Raises BadInput."""
    if described.ports or described.protocol or described.outbounds or described.labels or flags.mesh:
        raise BadInput(
            "--port, --protocol, --outbound, --label and --mesh: do not apply to a zone ingress; "
            "use --address, --listen-port and --advertise"
        )
    checks_field(described, has_ports=False)
    port = _only_port(described, INGRESS_PORT, "a zone ingress")
    host, advertised_port = _parse_advertised(described.advertise) if described.advertise else ("", None)
    return {
        "type": "ZoneIngress",
        "name": flags.name or f"{name_on_host('ingress')}-{port}",
        "networking": {
            "address": described.address,
            "port": port,
            "advertisedAddress": host,
            "advertisedPort": advertised_port or port,
        },
    }


def _parse_advertised(text: str) -> tuple[str, int | None]:
    invalid = BadInput(f"--advertise {text}: must be HOST or HOST:PORT, with an IPv6 address in brackets")
    try:
        parts = urlsplit(f"//{text}")
        port = parts.port
    except ValueError:
        raise invalid from None
    if not parts.hostname or parts.netloc != text or parts.username or port == 0:
        raise invalid
    return parts.hostname, port


def with_ingress_address(options: Options) -> Options:
    """Complete the ZoneIngress with this host's address, and check its port. Raises BadInput, Busy."""
    assert options.resource is not None
    networking = dict(options.resource["networking"])
    address = networking["address"] or wait_for_address(options)
    networking["address"] = address
    networking["advertisedAddress"] = networking["advertisedAddress"] or address
    _check_ports(options, address, [networking])
    return replace(options, resource={**options.resource, "networking": networking})


def log_ingress_address(options: Options) -> None:
    """Log where other zones connect, which a firewall must allow."""
    assert options.resource is not None
    networking = options.resource["networking"]
    log.info(
        "%s: other zones connect to %s, port %d; use --advertise if they cannot reach that",
        options.name,
        networking["advertisedAddress"],
        networking["advertisedPort"],
    )
