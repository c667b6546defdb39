"""Finds the control plane and the token of a proxy whose flags do not name them.

They come from a join token, from the state of an earlier start, or from the API that other commands use.
"""

import asyncio
import logging
import os
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

from dp.credentials.credential import Credential
from dp.credentials.issuer import Issuer, load_issuer, save_issuer, write_state
from dp.credentials.renewal import Outcome, request_renewal
from dp.credentials.state import file_name, state_file
from dp.discovery.known_replicas import KnownReplicas
from dp.errors import BadInput, BootstrapRefused, NoControlPlane
from dp.host.address import address_of, moved_to
from dp.host.checks import is_loopback
from dp.options import Options, check_addresses, token_in_file
from mesh.proxies import capabilities
from raftmesh.cli.processes.dp_dataplane import differs_by_host, name_on_host
from raftmesh_api.transport.join_token import (
    InvalidJoinToken,
    JoinToken,
    parse_join_token,
    unverified_claims,
)

if TYPE_CHECKING:
    from raftmesh.client.client import Client

log = logging.getLogger("raftmesh.dp")

TOKEN_LIFETIME = "720h"
# A replica that was started in the same script needs some seconds.
API_WAIT_S = 30.0
API_PAUSE_S = 0.5
API_TIMEOUT_S = 10.0
_USE_JOIN_TOKEN = (
    "pass --join-token with the output of `raftmesh generate join-token --service SERVICE`, "
    "`--ingress` or `--egress`"
)

type Complete = Callable[[Options], Options]
"""Completes the Dataplane, once the addresses of the control plane are known."""


def read_join_token(text: str, option: str) -> JoinToken | None:
    """Parse a join token. Returns None if the text is empty. Raises BadInput."""
    if not text:
        return None
    try:
        return parse_join_token(text, "proxy")
    except InvalidJoinToken as error:
        raise BadInput(f"{option}: {error}") from None


def joined_mesh(options: Options) -> str:
    """Return the mesh of the join token or, without one, the mesh that this proxy has joined; "" if there is none.

    Raises:
        BadInput: The file has no token, or proxies of this name have joined several meshes.
    """
    text = options.join_token
    # A pipe can be read only once, which `with_control_plane` does.
    if os.path.isfile(options.join_token_file):
        text = token_in_file(options.join_token_file, "--join-token-file")
    if text:
        return str(unverified_claims(text).get("Mesh") or "")
    default_path = _state_path(options, ".issuer")
    if os.path.exists(default_path) or not os.path.isdir(default_path.parent):
        return ""
    issuers = map(load_issuer, default_path.parent.glob("*.issuer"))
    joined = [issuer.dataplane for issuer in issuers if issuer and issuer.is_enrolled]
    meshes = {str(proxy.get("mesh", "")) for proxy in joined if proxy["name"] == options.name}
    if len(meshes) > 1:
        raise BadInput(
            f"--mesh: is required, because {options.name!r} has joined {' and '.join(sorted(meshes))}"
        )
    return meshes.pop() if meshes else ""


def kept_name(options: Options, service: str) -> str:
    """Return the name for which the proxy's token was issued. It differs from the default if the host was renamed.

    A renamed host cannot enroll again instead, because its join token is usually gone.
    """
    suffix = options.name.removeprefix(name_on_host(service))
    if options.token:
        names = [str(unverified_claims(options.token).get("Name") or "")]
    else:
        paths = _state_path(options, ".issuer").parent.glob("*.issuer")
        issuers = map(load_issuer, sorted(paths, key=lambda path: -path.lstat().st_mtime))
        proxies = [issuer.dataplane for issuer in issuers if issuer and issuer.dataplane]
        # The name alone would also match the proxy of a service such as SERVICE-admin.
        names = [proxy["name"] for proxy in proxies if _services(proxy) == _services(options.resource or {})]
    if options.name in names:
        return options.name
    return next((name for name in names if differs_by_host(name, service, suffix)), options.name)


def _services(proxy: Mapping[str, Any]) -> set[str | None]:
    inbounds = proxy["networking"].get("inbound") or ()
    services = {(inbound.get("tags") or {}).get("kuma.io/service") for inbound in inbounds}
    return services or {(proxy.get("labels") or {}).get("kuma.io/workload")}


def with_control_plane(
    options: Options, *, has_addresses: bool, discovers: bool | None = None, complete: Complete | None = None
) -> Options:
    """Return the options with the addresses, the CA and the token that their flags lack.

    Args:
        has_addresses: Whether the user gave addresses. These take precedence, and so does a given CA.
        discovers: Whether to learn the other replicas; None to do so only if the addresses are found here.
        complete: For a Dataplane that flags describe. Only such a proxy asks the API for a token.

    Raises:
        RunnerError: The join token is malformed, or the API is unreachable or refuses.
    """
    has_token = bool(options.token or options.token_file)
    lacks_addresses = bool(options.join_token or (options.join_token_file and not has_addresses))
    if has_token or not (complete or lacks_addresses):
        options = _with_discovery(options) if discovers else options
        return complete(options) if complete else options
    if discovers is None:
        discovers = not (has_addresses or options.skip_verify)
    options = _with_state_dir(options)
    kept = load_issuer(_state_path(options, ".issuer"))

    def connected_to(addresses: Sequence[str], ca_cert: str) -> Options:
        located = replace(
            options,
            cp_addresses=options.cp_addresses if has_addresses else check_addresses(addresses),
            ca_cert=options.ca_cert or ca_cert.encode() or None,
        )
        located = _with_discovery(located) if discovers else located
        return complete(located) if complete else located

    if not options.enrolls and not (kept and kept.is_enrolled):
        return _with_token_from_api(options, kept, connected_to)
    text = options.join_token or ""
    # A join token is best deleted after its use.
    if options.join_token_file and os.path.exists(options.join_token_file):
        text = token_in_file(options.join_token_file, "--join-token-file", may_be_pipe=True)
    if not os.path.isfile(options.join_token_file):
        options = replace(options, join_token=text)  # a pipe can be read only once
    if issuer := read_join_token(text, options.join_option) or kept:
        return connected_to(issuer.addresses, issuer.ca_cert)
    return connected_to(options.cp_addresses, "")


def _given_state_dir(options: Options) -> Path | str:
    return options.state_dir or options.cache_dir or os.environ.get("STATE_DIRECTORY", "").partition(":")[0]


def _state_path(options: Options, suffix: str) -> Path:
    base = os.environ.get("XDG_STATE_HOME") or os.path.expanduser("~/.local/state")
    directory = _given_state_dir(options) or Path(base, "raftmesh", "dp")
    return Path(directory, file_name(options)).with_suffix(suffix).absolute()


def with_default_cache(options: Options) -> Options:
    """Return the options with a cache of this proxy's own in the state directory."""
    return replace(options, cache_dir=_state_path(options, ".cache"), has_default_cache=True)


def _with_state_dir(options: Options) -> Options:
    issuer_file = _state_path(options, ".issuer")
    state_dir = options.state_dir if _given_state_dir(options) else issuer_file.parent
    return replace(options, issuer_file=issuer_file, state_dir=state_dir)


def _with_discovery(options: Options) -> Options:
    if options.skip_verify or options.in_pod:
        raise BadInput("--discover-replicas: cannot be combined with --skip-verify or --pod; omit it")
    ca_cert = (options.ca_cert or b"").decode(errors="replace")
    replicas = KnownReplicas(_state_path(options, ".replicas"), options.cp_addresses, ca_cert)
    return replace(
        options, replicas=replicas, features={**options.features, capabilities.REPLICA_DISCOVERY: True}
    )


def _with_token_from_api(
    options: Options, kept: Issuer | None, connected_to: Callable[[Sequence[str], str], Options]
) -> Options:
    """Reuse the token from the last start if it is still valid for this proxy; otherwise request one from the API."""
    path = _state_path(options, ".token")
    fallback = None
    if kept and path.exists():
        token = token_in_file(str(path), "--state-dir")
        former = replace(connected_to(kept.addresses, kept.ca_cert), token=token, token_file=str(path))
        outcome = asyncio.run(_check_token(former)) if _token_fits(former, kept) else Outcome.REFUSED
        if outcome is Outcome.VALID:
            return former
        # The runner waits longer for a control plane, and may have a cache.
        if outcome is not Outcome.REFUSED:
            fallback = former
    try:
        issued = _ask_api(connected_to, 0.0 if fallback else min(API_WAIT_S, options.bootstrap_timeout_s))
    except NoControlPlane, BootstrapRefused:
        if fallback is None:
            raise
        return fallback
    write_state(path, issued.token)
    save_issuer(issued)
    return replace(issued, token_file=str(path))


def _token_fits(options: Options, kept: Issuer) -> bool:
    """Return whether the kept token was issued for this proxy, perhaps at another address."""
    if options.resource == kept.dataplane:
        return True
    # A token admits a local address only if it was issued for one.
    if is_loopback(address_of(options.resource)):
        return False
    return bool(moved_to(options, address_of(kept.dataplane)).resource == kept.dataplane)


async def _check_token(options: Options) -> Outcome:
    newest = await Credential(options, state_file(replace(options, cache_dir=None))).obtain()
    return (await request_renewal(options, newest)).outcome


def _trusted_client() -> Client:
    """Return a client of the API that other commands use. Raises BadInput, BootstrapRefused, the client's Error."""
    from dp.credentials.local_api import trusted_url
    from raftmesh.client.client import Client
    from raftmesh.client.contexts import default_path, select_control_plane
    from raftmesh.client.errors import Unreachable
    from raftmesh_api.transport.urls import is_confidential

    selected = select_control_plane((), default_path(), "", "")
    if not all(map(is_confidential, selected.addresses)):
        raise BadInput(
            f"the API at {selected.addresses[0]} has no TLS; use https (port 5682), or {_USE_JOIN_TOKEN}"
        )
    addresses = tuple(filter(None, map(trusted_url, selected.addresses)))
    if not addresses:
        raise Unreachable(
            f"cannot reach the control plane: nothing listens at {', '.join(selected.addresses)}",
            remedy=f"start one with `raftmesh cp run`, or, if it is on another host, {_USE_JOIN_TOKEN}",
        )
    return Client(replace(selected, addresses=addresses), timeout_s=API_TIMEOUT_S)


def _ask_api(connected_to: Callable[[Sequence[str], str], Options], wait_s: float) -> Options:
    """Return the options with a new token. Raises NoControlPlane, BootstrapRefused, BadInput."""
    # A runner that has its token does not pay for these imports.
    from raftmesh.client.errors import Error, Unreachable, with_remedy
    from raftmesh_api.cluster import GET_ADDRESSES
    from raftmesh_api.zones import GET_GLOBAL_LINK

    deadline = time.monotonic() + wait_s
    is_logged = False
    while True:
        try:
            client = _trusted_client()
            cluster = client.request(GET_ADDRESSES)
            if not cluster.proxies:
                raise BadInput(
                    f"{client.last_url} is Global, which serves no proxies; run this command in a zone"
                )
            options = connected_to(cluster.proxies, cluster.proxies_ca_cert)
            if options.proxy_type == "ingress":
                scope = {
                    "zone": client.request(GET_GLOBAL_LINK).zone,
                    "scope": ["ingress"],
                    "validFor": TOKEN_LIFETIME,
                }
                return replace(options, token=str(client.call("POST", "/tokens/zone", body=scope).body))
            body = {"dataplane": options.resource, "validFor": TOKEN_LIFETIME}
            return replace(options, token=str(client.call("POST", "/tokens/dataplane", body=body).body))
        except Error as error:
            is_unreachable = isinstance(error, Unreachable)
            # A new replica responds with 404 until it has created the mesh `default`.
            if not (is_unreachable or error.status in (404, 503)) or time.monotonic() >= deadline:
                if is_unreachable:
                    raise NoControlPlane(with_remedy(error)) from None
                remedy = f"; or {_USE_JOIN_TOKEN}" if error.status in (401, 403) else ""
                raise BootstrapRefused(f"the API issued no token for this proxy: {error}{remedy}") from None
            if not is_logged:
                log.info("token: waiting up to %g s for the control plane to start (%s)", wait_s, error)
            is_logged = True
        time.sleep(API_PAUSE_S)
