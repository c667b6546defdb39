"""`raftmesh dp run --proxy-type ingress` without a file: flags describe the ZoneIngress."""

from __future__ import annotations

import logging
from dataclasses import replace
from typing import Any
from urllib.parse import urlsplit

from dp.errors import BadInput, Busy
from dp.options import INGRESS_PORT, Options
from raftmesh.cli.processes.dp_dataplane import name_on_host
from raftmesh.cli.processes.dp_flags import RunFlags
from raftmesh.cli.processes.dp_service import ServiceFlags, port_problems

log = logging.getLogger("raftmesh.dp")


def describes_ingress(described: ServiceFlags, flags: RunFlags) -> bool:
    """Return whether the flags ask for an ingress that has neither a file nor a stored resource."""
    if flags.proxy_type != "ingress" or flags.dataplane_file or flags.dataplane or flags.pod:
        return False
    # As in kuma-dp, a name alone refers to a ZoneIngress that is already stored.
    return not flags.name or any((*vars(described).values(), flags.join_token, flags.join_token_file))


def ingress_of(described: ServiceFlags, flags: RunFlags) -> dict[str, Any]:
    """Return the ZoneIngress; its addresses may be "" until `with_ingress_address`. Raises BadInput."""
    if described.ports or described.protocol or described.outbounds or described.labels or flags.mesh:
        raise BadInput(
            "--port, --protocol, --outbound, --label and --mesh: do not apply to a zone ingress; "
            "use --address, --listen-port and --advertise"
        )
    port, *other_ports = described.listen_ports or (INGRESS_PORT,)
    if other_ports or not 0 < port <= 65535:
        raise BadInput("--listen-port: a zone ingress has one port, between 1 and 65535")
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
    from dp.host.checks import own_address

    assert options.resource is not None
    networking = dict(options.resource["networking"])
    address = networking["address"] or own_address(options.current_addresses())
    networking["address"] = address
    networking["advertisedAddress"] = networking["advertisedAddress"] or address
    # The Envoy of the previous runner may still have the port.
    if not options.keep_envoy and (problems := list(port_problems(address, [networking], ()))):
        raise Busy("; ".join(problems))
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
