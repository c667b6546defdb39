"""`raftmesh dp install`, `uninstall` and `wait`: a proxy as a service of this host.

What they need is imported when they run: `raftmesh dp run` has the same parser, and must start fast and stay small.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import sys
import time
from collections.abc import Iterable
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from dp.errors import BadInput, RunnerError
from dp.http.client import Address, Failed, request
from dp.options import TOKEN_FILE_BYTES_MAX, Options, check_addresses, read_limited, token_in_file
from mesh.errors import Invalid
from mesh.formats.durations import parse_s

if TYPE_CHECKING:
    from dp.host.service import Installation

READINESS_PORT = 9902
PAUSE_MIN_S = 0.01
ANSWER_S = 5.0
# Discovery for Prometheus, proxies, diagnostics, the API (HTTP and HTTPS), other replicas, zones.
CONTROL_PLANE_PORTS = (5676, 5678, 5680, 5681, 5682, 5683, 5685)


def register(actions: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    """Add the subcommands of `raftmesh dp`."""
    add = actions.add_parser("install", help="install a proxy for a service of this host (systemd)")
    add.add_argument("service", help="the name of the service in the mesh")
    add.add_argument("--port", type=int, required=True, help="the port on which the service listens")
    add.add_argument("--protocol", default="http", help="http (default), http2, grpc, tcp, kafka")
    add.add_argument(
        "--cp-address",
        action="append",
        required=True,
        metavar="URL",
        help="port 5678 of a replica; repeat for more",
    )
    token = add.add_mutually_exclusive_group(required=True)
    token.add_argument("--token-file", help="a token for this proxy (raftmesh generate dataplane-token)")
    token.add_argument(
        "--join-token-file", help="a join token for its service (raftmesh generate join-token)"
    )
    add.add_argument("--ca-cert-file", default="", help="CA of the control planes (PEM)")
    add.add_argument("-m", "--mesh", default="default", help="the name of the mesh")
    add.add_argument("--name", default="", help="name of the proxy (default: SERVICE-HOST)")
    add.add_argument(
        "--address",
        default="",
        help="this host's address for other proxies (default: found)",
    )
    add.add_argument("--exclude-inbound-ports", default="", help="besides 22, such as 9100,9182")
    add.add_argument("--exclude-outbound-ports", default="", help="not redirected, such as 5432")
    add.add_argument("--no-cache", action="store_true", help="keep no configuration or certificate on disk")
    add.set_defaults(handler=_install)
    gone = actions.add_parser("uninstall", help="remove what `raftmesh dp install` has installed")
    gone.set_defaults(handler=_uninstall)
    wait = actions.add_parser("wait", help="wait until the proxy of this host is ready")
    wait.add_argument(
        "--url",
        default=f"http://localhost:{READINESS_PORT}/ready",
        help="its readiness (default: %(default)s)",
    )
    wait.add_argument("--timeout", default="180s", help="how long to wait (default: %(default)s)")
    wait.add_argument(
        "--check-frequency", default="200ms", help="the pause between checks (default: %(default)s)"
    )
    wait.add_argument(
        "--request-timeout", default="1s", help="the timeout of one check (default: %(default)s)"
    )
    wait.add_argument(
        "--unix-socket", default="", metavar="PATH", help="ask this socket for /ready instead of --url"
    )
    wait.add_argument("--pid", type=int, default=0, help="end, too, if this process has ended")
    wait.set_defaults(handler=_wait)


def _install(args: argparse.Namespace) -> int:
    from dp.host.checks import check_control_plane, check_owned_by_root, check_program
    from dp.host.service import check_other, create_user, remove, start, systemctl_path, write_files
    from dp.transparent_proxy.installation import DEFAULT_USER, user_id

    try:
        _require_root()
        systemctl_path()
        installation = installation_from(args)
        check_owned_by_root(installation.program)
        is_there = check_other(installation)
        installation = replace(installation, token=token_to_install(installation, args.join_token_file or ""))
        check_control_plane(options_of(installation))
        create_user()
        check_program(installation.program, user_id(DEFAULT_USER))
        write_files(installation)
        try:
            start()
        except BaseException:
            if not is_there:
                remove()
            raise
    except RunnerError as error:
        print(f"Error: {error}", file=sys.stderr)
        return error.exit_code
    print(
        f"{installation.dataplane['name']} is in the mesh. See it with `systemctl status raftmesh-dp`, remove it with "
        f"`{installation.program} dp uninstall`"
    )
    return 0


def installation_from(args: argparse.Namespace) -> Installation:
    """What is to be installed. Raises BadInput."""
    from dp.host.checks import is_loopback, route_to
    from dp.host.service import Installation
    from dp.transparent_proxy.settings import merged
    from mesh.documents.codec import decode, to_document

    addresses = check_addresses(args.cp_address)
    ca_cert = (
        read_limited(args.ca_cert_file, TOKEN_FILE_BYTES_MAX, "--ca-cert-file") if args.ca_cert_file else None
    )
    token = token_in_file(args.token_file, "--token-file", may_be_pipe=True) if args.token_file else ""
    routes = [route_to(address) for address in addresses]
    address = args.address or routes[0].own
    if is_loopback(address):
        raise BadInput(
            f"--address: name this host's address for other proxies, as {address} only works on this host"
        )
    tags = {"kuma.io/service": args.service, "kuma.io/protocol": args.protocol}
    document = {
        "type": "Dataplane",
        "mesh": args.mesh,
        "name": args.name or f"{args.service}-{os.uname().nodename.partition('.')[0].lower()}",
        "networking": {"address": address, "inbound": [{"port": args.port, "tags": tags}]},
    }
    try:
        dataplane = to_document(decode(document))
    except Invalid as invalid:
        raise BadInput("; ".join(f"{error.field}: {error.reason}" for error in invalid.errors)) from None
    # A control plane on this host must be reached when the proxy is not there yet.
    own = CONTROL_PLANE_PORTS if any(route.is_here for route in routes) else ()
    redirect = {
        "dns": {"enabled": True, "tcp": True},
        "inbound": {"excludePorts": _ports(args.exclude_inbound_ports, own), "protectPorts": [args.port]},
        "outbound": {"excludePorts": _ports(args.exclude_outbound_ports, own)},
    }
    return Installation(
        program=str(Path(sys.argv[0]).absolute()),
        cp_addresses=addresses,
        dataplane=dataplane,
        token=token,
        ca_cert=ca_cert,
        redirection=merged([{"redirect": redirect}]),
        has_cache=not args.no_cache,
    )


def _ports(given: str, others: Iterable[int]) -> str:
    return ",".join([*filter(None, [given]), *map(str, others)])


def options_of(installation: Installation) -> Options:
    """The options of the runner, to ask the control plane whether it takes this proxy."""
    dataplane = installation.dataplane
    return Options(
        cp_addresses=tuple(installation.cp_addresses),
        name=dataplane["name"],
        mesh=dataplane["mesh"],
        resource=dataplane,
        ca_cert=installation.ca_cert,
        token=installation.token,
        redirection=installation.redirection,
        bootstrap_timeout_s=ANSWER_S,
    )


def token_to_install(installation: Installation, join_token_file: str) -> str:
    """The given token, or the one that a join token gives; its renewal if the running proxy has one.

    So the same command can be repeated, even after that token has expired. Raises RunnerError.
    """
    from cp.auth.tokens import unverified_claims
    from dp.credentials.credential import Credential
    from dp.credentials.state import Place, StateFile, file_name
    from dp.host.service import DIRECTORY, WORK_DIR

    options = replace(options_of(installation), work_dir=installation.path(WORK_DIR))
    token, renewed = installation.token, options.current_token()
    if join_token_file:
        directory = installation.path(DIRECTORY)
        directory.mkdir(mode=0o755, parents=True, exist_ok=True)
        file = StateFile([Place(directory / file_name(options))])
        token = asyncio.run(Credential(replace(options, join_token_file=join_token_file), file).obtain())
    token_id = unverified_claims(token).get("jti")
    return renewed if token_id and token_id == unverified_claims(renewed).get("jti") else token


def _require_root() -> None:
    if os.geteuid():
        raise BadInput("this needs root privileges; run it with sudo")


def _uninstall(args: argparse.Namespace) -> int:
    from dp.host.service import remove

    try:
        _require_root()
        print("the proxy was removed" if remove() else "there is no proxy")
    except RunnerError as error:
        print(f"Error: {error}", file=sys.stderr)
        return error.exit_code
    return 0


def _local(url: str) -> tuple[Address, str]:
    """The address and the path of a URL on this host. Raises BadInput."""
    host, _, rest = url.removeprefix("http://").partition(":")
    port, _, path = rest.partition("/")
    if host not in ("localhost", "127.0.0.1", "[::1]") or not port.isdecimal():
        raise BadInput(f"--url {url}: must be http://localhost:PORT/PATH")
    return Address(port=int(port)), f"/{path}"


def _seconds(flag: str, text: str) -> float:
    try:
        return max(parse_s(text), 0.0)
    except ValueError as error:
        raise BadInput(f"{flag}: {error}") from None


def _wait(args: argparse.Namespace) -> int:
    """Exit with 0 once the proxy answers with 200."""
    try:
        address, path = (Address(path=args.unix_socket), "/ready") if args.unix_socket else _local(args.url)
        deadline = time.monotonic() + _seconds("--timeout", args.timeout)
        pause_s = max(_seconds("--check-frequency", args.check_frequency), PAUSE_MIN_S)
        request_s = _seconds("--request-timeout", args.request_timeout) or deadline - time.monotonic()
    except BadInput as error:
        print(f"Error: {error}", file=sys.stderr)
        return error.exit_code
    reason = ""
    while time.monotonic() < deadline:
        if args.pid and not Path(f"/proc/{args.pid}").exists():
            print(f"Error: the proxy, process {args.pid}, has ended; see its log", file=sys.stderr)
            return 1
        try:
            answer = request(address, "GET", path, timeout_s=request_s)
            if answer.status == 200:
                return 0
            reason = answer.text.strip()
        except Failed as error:
            reason = str(error)
        time.sleep(pause_s)
    print(f"Error: the proxy is not ready after {args.timeout}: {reason}; see its log", file=sys.stderr)
    return 1
