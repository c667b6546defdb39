"""Requests the bootstrap from the control planes, one after the other, until one returns it."""

import asyncio
import base64
import contextlib
import json
import logging
import os
import socket
import ssl
from collections.abc import Awaitable, Callable, Iterator, Mapping
from dataclasses import replace
from functools import lru_cache, partial
from typing import Any
from urllib.parse import urlsplit

from dp.envoy.bootstrap import Bootstrap
from dp.envoy.token_file import can_read_token
from dp.errors import BadInput, BootstrapRefused, NoControlPlane
from dp.http.client import Address, Failed, KeptConnections, Response, request_async
from dp.linux import pidfd
from dp.opa import find_opa
from dp.options import Options
from dp.otel import environment as otel
from dp.ports import has_routable_ipv6, reserved_port
from dp.transparent_proxy import status as host_status
from mesh.proxies import capabilities
from mesh.tasks.backoff import Backoff
from raftmesh_api.transport.tls import verifying_context
from raftmesh_api.transport.user_files import is_token
from raftmesh_api.version import installed_version

log = logging.getLogger("raftmesh.dp")


BOOTSTRAP_BYTES_MAX = 4 << 20
REQUEST_TIMEOUT_S = 10.0
# How long a runner that has a cached bootstrap waits for a new one.
PATIENCE_S = 3.0
BACKOFF_FIRST_S = 0.1
# With "json", Envoy's bootstrap is not YAML, which costs both sides more. Kuma ignores it.
FORMAT_HEADER = "X-Raftmesh-Bootstrap-Format"

_TCP_RTO_MAX_MS = 44
_HTTP_PROTOCOLS = ("http", "http2", "grpc")
# Where a runner learns the replicas (dp/discovery).
REPLICAS_PATH = "/runner/replicas"

# Where distributions keep the certificates of public CAs: Debian, Fedora, SUSE, RHEL, Alpine.
SYSTEM_CAS = (
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/ssl/cert.pem",
)

# OpenSSL's reasons if the other side responds without TLS, by version.
_NO_TLS = ("WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE", "HTTP_REQUEST")

# Statuses that neither a retry nor another replica changes.
_FINAL = (400, 403, 422)


@contextlib.contextmanager
def with_admin_port(options: Options) -> Iterator[Options]:
    """The options with a reserved port for Envoy's admin listener, unless the user chose one, or none.

    The ports of the proxy's own resource look free until Envoy opens them; it would refuse the second listener.
    """
    if options.admin_port is not None:
        yield options
        return
    with reserved_port(unless=set(_integers(options.resource))) as port:
        yield replace(options, admin_port=port)


def _integers(value: object) -> Iterator[int]:
    if isinstance(value, int):
        yield value
    elif isinstance(value, Mapping | list):
        for item in value.values() if isinstance(value, Mapping) else value:
            yield from _integers(item)


_NO_BUILD = {"gitTag": "", "gitCommit": "", "buildDate": ""}


def bootstrap_request(options: Options, host: str, envoy_version: str) -> dict[str, Any]:
    """Return the body of `POST /bootstrap`, as Kuma 2.14 defines it."""
    request: dict[str, Any] = {
        "mesh": options.mesh,
        "name": options.name,
        "proxyType": options.proxy_type,
        "dataplaneToken": options.current_token(),
        "dataplaneTokenPath": str(options.current_token_path),
        "host": host,
        "cpAddresses": list(options.cp_addresses),
        "version": {
            "kumaDp": {"version": installed_version("raftmesh"), **_NO_BUILD},
            "envoy": {"version": envoy_version, "build": ""},
        },
        "dynamicMetadata": dict(options.dynamic_metadata),
        "drainTimeSeconds": int(options.drain_time_s),
        "features": capabilities.runner_flags(_facts(options, envoy_version) | dict(options.features)),
        "operatingSystem": os.uname().sysname.lower(),
        "workdir": str(options.work_dir),
        "systemCaPath": options.system_ca_path or next(filter(os.path.exists, SYSTEM_CAS), ""),
        "ipv6Enabled": has_routable_ipv6() if options.ipv6 is None else options.ipv6,
    }
    if options.access_log_dir:
        request["accessLogDir"] = options.access_log_dir
    if options.admin_port:
        request["adminPort"] = options.admin_port
    if options.readiness_port:
        request["readinessPort"] = options.readiness_port
    if options.may_resolve_names:
        request["dnsPort"] = options.dns_port
    if options.redirection is not None and options.overrides_dataplane:
        request["dataplaneConfig"] = redirection_of(options)
    if options.otel:
        request["otelEnv"] = otel.inventory(options.otel)
    if options.probe_port:  # the name lies: Kuma's runner sends it if the proxy is enabled
        request["appProbeProxyDisabled"] = True
    if options.spire_socket:
        request["spireResources"] = {"socketPath": options.spire_socket}
    if options.metrics_cert_path:
        request["metricsResources"] = {
            "certPath": options.metrics_cert_path,
            "keyPath": options.metrics_key_path,
        }
    if options.resource is not None:
        request["dataplaneResource"] = json.dumps(options.resource)
    if (ca_cert := options.current_ca()) is not None:
        request["caCert"] = ca_cert.decode()
    if options.heap_bytes_max:
        request["resources"] = {"maxHeapSizeBytes": options.heap_bytes_max}
    return request


def _facts(options: Options, envoy_version: str) -> dict[str, bool]:
    """Return the feature flags that depend on the options and on the host, each with whether it holds."""
    is_redirected = options.redirection is not None
    return {
        capabilities.EMBEDDED_DNS: options.may_resolve_names,
        # With this flag, Kuma's control plane takes redirection for granted.
        capabilities.REDIRECTION: is_redirected and options.overrides_dataplane,
        capabilities.TOKEN_RENEWAL: options.cache_dir is not None or can_read_token(envoy_version),
        capabilities.INSTALLED_HOST: is_redirected and host_status.path().exists(),
        # With the cap, a network outage of half a minute would close the links of a cluster that outlasts it.
        capabilities.RTO_MAX: can_cap_rto() and not _may_have_links(options.resource),
        capabilities.CLOSES_CONNECTIONS: pidfd.can_copy_descriptors(),
        capabilities.PROMPT_HELLO: hasattr(socket, "TCP_QUICKACK"),
        capabilities.POD: options.in_pod,
        capabilities.OTEL: bool(options.otel),
        capabilities.OPA_AGENT: bool(find_opa(options.opa_path)),
        capabilities.SPIRE: bool(options.spire_socket),
    }


def _may_have_links(resource: Mapping[str, Any] | None) -> bool:
    """Return whether a Dataplane has a TCP port at which it also calls the other instances of its service.

    Such a proxy does not cap retransmissions, so that a cluster's own timeout decides when a member is lost. The links
    cannot be exempted alone, because inbound connections inherit their options from one listening socket. Nor can the
    control plane decide, because new socket options replace the listener, which closes the links.
    """
    # The resource has not been validated yet. The control plane will name its faults.
    with contextlib.suppress(AttributeError, KeyError, TypeError):
        networking = (resource or {})["networking"]
        called = networking["transparentProxying"]["directAccessServices"]
        for inbound in networking["inbound"]:
            tags = inbound.get("tags", {})
            protocol = inbound.get("protocol") or tags.get("kuma.io/protocol")
            if protocol not in _HTTP_PROTOCOLS and ("*" in called or tags.get("kuma.io/service") in called):
                return True
    return False


def redirection_of(options: Options) -> dict[str, Any]:
    """Return the bootstrap request's `dataplaneConfig`: the ports at which redirected traffic arrives."""
    settings = options.redirection
    assert settings is not None
    redirect = settings.redirect
    inbound = {"enabled": redirect.inbound.enabled, "port": redirect.inbound.port}
    if redirect.inbound.preserve_client_address:
        inbound["preserveClientAddress"] = True
    return {
        "ipFamilyMode": settings.ip_family_mode,
        "redirect": {
            "inbound": inbound,
            "outbound": {"enabled": redirect.outbound.enabled, "port": redirect.outbound.port},
            "dns": {"enabled": bool(options.dns_port), "port": options.dns_port},
            "vnet": {"networks": redirect.vnet.networks},
        },
    }


def tls_context(options: Options) -> ssl.SSLContext:
    """Verifies the control plane with the given CA, or those of the system; not at all if `skip_verify` is set."""
    return _tls_context(options.current_ca(), options.skip_verify)


@lru_cache(maxsize=1)  # the CA can change, so each request asks for the context
def _tls_context(ca_cert: bytes | None, skip_verify: bool) -> ssl.SSLContext:
    if skip_verify:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    elif ca_cert is not None:
        context = verifying_context(ca_pem=ca_cert.decode())
    else:
        context = ssl.create_default_context()
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    return context


async def fetch_bootstrap(options: Options, envoy_version: str, clock: Callable[[], float]) -> Bootstrap:
    """Request the bootstrap from each control plane in turn, with back-off, until the timeout.

    Raises BootstrapRefused if a control plane returned a final error, BadInput if the certificate of none can be
    verified, NoControlPlane otherwise.
    """
    ask = partial(_request, options=options, envoy_version=envoy_version)
    return await _from_any("bootstrap", ask, options, clock)


async def enroll(
    options: Options, join_token: str, *, secret: str, own_token: str, clock: Callable[[], float]
) -> str:
    """Exchange a join token for a token of this proxy. Raises as `fetch_bootstrap`.

    Args:
        own_token: The proxy's token so far, or "". With it, a proxy that is in the mesh keeps its name.
    """
    dataplane = {"mesh": options.mesh, **(options.resource or {})}
    body = {"dataplane": dataplane, "secret": secret, "token": own_token}

    async def ask(context: ssl.SSLContext, address: str) -> str:
        response = await _post(context, address, "/tokens/enrollment", body, {"Authorization": join_token})
        text = " ".join(response.text.split())[:1000] if response.status != 200 else ""
        if response.status in (404, 405):
            raise _TokenRefused(f"{options.join_option}: Kuma does not support join tokens")
        if response.status == 401:
            raise _TokenRefused(f"{options.join_option}: the token was refused: {text}")
        if response.status in (*_FINAL, 409):
            raise BootstrapRefused(f"{options.join_option}: {text}")
        if response.status != 200 or not is_token(response.text):
            raise _Retry(f"status {response.status}: {text[:200]}")
        return response.text

    return await _from_any("token", ask, options, clock)


async def _from_any[T](
    what: str,
    ask: Callable[[ssl.SSLContext, str], Awaitable[T]],
    options: Options,
    clock: Callable[[], float],
) -> T:
    started = clock()
    deadline = started + options.bootstrap_timeout_s
    backoff = Backoff(BACKOFF_FIRST_S, options.backoff_max_s)
    context = tls_context(options)
    while True:
        errors: dict[str, Exception] = {}
        context = tls_context(options) if options.ca_file else context
        for address in options.current_addresses():
            try:
                return await ask(context, address)
            except (Failed, _Retry, _WrongPort) as error:
                errors[address] = error
        reasons = [
            f"{address}: {str(failure) or type(failure).__name__}" for address, failure in errors.items()
        ]
        is_unverified = all(
            isinstance(failure.__cause__, ssl.SSLCertVerificationError) for failure in errors.values()
        )
        if is_unverified and not options.ca_file:  # which may be about to change
            raise BadInput(_unverified(errors, options))
        if all(isinstance(failure, _WrongPort) or _speaks_no_tls(failure) for failure in errors.values()):
            raise BadInput(
                f"--cp-address: {', '.join(errors)} is not the data-plane port; use dpServer.port (5678 by default)"
            )
        refused = any(isinstance(failure, _TokenRefused) for failure in errors.values())
        if refused and clock() - started >= options.refusals_s:
            # Replicas that agree are not repeated.
            raise BootstrapRefused(
                "; ".join(dict(zip(map(str, errors.values()), reasons, strict=True)).values())
            )
        pause_s = backoff.failed()
        if clock() + pause_s > deadline:
            suspect = (
                "that it runs, and that no firewall blocks its port"
                if options.issuer_file
                else "--cp-address"
            )
            raise NoControlPlane(
                f"{what}: no control plane returned one within {options.bootstrap_timeout_s:g} s; "
                f"check {suspect} ({'; '.join(reasons)})"
            )
        log.warning("%s: not received yet, retrying in %.1f s: %s", what, pause_s, "; ".join(reasons))
        await asyncio.sleep(pause_s)


async def fetch_or_cached(options: Options, envoy_version: str, cached: Bootstrap) -> Bootstrap | None:
    """Request the bootstrap once from all control planes in parallel, and fall back to the cached one.

    Returns:
        The first bootstrap to arrive within PATIENCE_S. Without one, None if a control plane rejected the request,
        which `fetch_bootstrap` then retries; otherwise the cached bootstrap.
    """
    context, is_refused = tls_context(options), False
    asked = [
        asyncio.create_task(_request(context, address, options, envoy_version))
        for address in options.current_addresses()
    ]
    try:
        for response in asyncio.as_completed(asked, timeout=PATIENCE_S):
            try:
                return await response
            except _TokenRefused, _Unknown, BootstrapRefused:
                is_refused = True
            except (Failed, _Retry, _WrongPort, TimeoutError) as error:
                log.warning(
                    "bootstrap: a control plane is unreachable: %s",
                    str(error) or f"no response within {PATIENCE_S:g} s",
                )
    finally:
        for task in asked:
            task.cancel()
        await asyncio.gather(*asked, return_exceptions=True)
    return None if is_refused else cached


class _Retry(Exception):
    """A response that may differ later, or from another control plane."""


class _TokenRefused(_Retry):
    """The token was refused. Another control plane may already have a signing key that was just created."""


class _Unknown(_Retry):
    """The Dataplane does not exist."""


class _WrongPort(Exception):
    """The API of a control plane responded, not its server for proxies."""


def _speaks_no_tls(error: Exception) -> bool:
    """Whether the server does not use TLS, as on the port of the API over HTTP."""
    cause = error.__cause__
    return isinstance(cause, ssl.SSLError) and cause.reason in _NO_TLS


def _unverified(errors: Mapping[str, Exception], options: Options) -> str:
    """The message if the certificate of no control plane can be verified, with the remedy."""
    reasons = "; ".join(f"{address}: {_verify_message(error)}" for address, error in errors.items())
    if options.issuer_file and options.enrolls and options.ca_cert:
        return (
            f"{options.join_option}: the certificate at these addresses is not from the token's cluster, or not valid "
            f"for them; generate a new join token, or correct --cp-address ({reasons})"
        )
    remedy = (
        "check that --ca-cert-file contains the CA of the control plane's certificate, and that the certificate is "
        "valid for the host of --cp-address"
        if options.ca_cert
        else "set --ca-cert-file to the CA of the control plane's certificate"
    )
    return f"--cp-address: the control plane's certificate cannot be verified; {remedy} ({reasons})"


def _verify_message(error: Exception) -> str:
    return str(getattr(error.__cause__, "verify_message", "") or error)


async def post_json(
    context: ssl.SSLContext,
    address: str,
    path: str,
    body: Mapping[str, Any],
    headers: Mapping[str, str],
    kept: KeptConnections | None = None,
) -> Response:
    """Send a request to the control plane with this URL. Raises Failed."""
    parts = urlsplit(address)
    assert parts.hostname and parts.port
    return await request_async(
        Address(host=parts.hostname, port=parts.port, context=context),
        "POST",
        path,
        headers={"Content-Type": "application/json", **headers},
        body=json.dumps(body).encode(),
        timeout_s=REQUEST_TIMEOUT_S,
        limit_bytes=BOOTSTRAP_BYTES_MAX,
        kept=kept,
    )


async def _post(
    context: ssl.SSLContext, address: str, path: str, body: Mapping[str, Any], headers: Mapping[str, str]
) -> Response:
    """Post JSON to a data-plane port. Raises Failed, or _WrongPort if the API server responds instead."""
    response = await post_json(context, address, path, body, headers)
    if 400 <= response.status < 500 and response.headers.get_content_type() == "application/json":
        raise _WrongPort(" ".join(response.text.split())[:200] or f"status {response.status}")
    return response


async def _request(context: ssl.SSLContext, address: str, options: Options, envoy_version: str) -> Bootstrap:
    body = bootstrap_request(options, urlsplit(address).hostname or "", envoy_version)
    headers = {"Accept": "application/json", FORMAT_HEADER: "json"}
    response = await _post(context, address, "/bootstrap", body, headers)
    content = response.body
    if len(content) > BOOTSTRAP_BYTES_MAX:
        raise BootstrapRefused(f"{address}: the bootstrap exceeds the limit of {BOOTSTRAP_BYTES_MAX} bytes")
    text = " ".join(response.text.split()) if response.status != 200 else ""
    source = f"--dataplane-token-file {options.token_file}: " if options.token_file else ""
    if response.status == 401:
        raise _TokenRefused(
            f"{options.proxy_type} {options.name!r}: {source}the token was refused: {text[:1000]}"
        )
    if source and "dataplaneToken: is required" in text:
        raise BootstrapRefused(f"{source}is empty, but the control plane requires a token; write one into it")
    if response.status in _FINAL:
        raise BootstrapRefused(f"{address}: the bootstrap was refused with status {response.status}: {text}")
    if response.status == 404 and options.in_pod:
        raise _Unknown("the control plane has not seen this pod with its address yet")
    if response.status == 404:
        raise _Unknown(
            f"{options.proxy_type} {options.name!r}: does not exist in mesh {options.mesh!r} yet; create it, "
            "or pass it with --dataplane-file"
        )
    if response.status != 200:
        raise _Retry(f"status {response.status}: {text[:200]}")
    return (
        _decoded(content) if response.headers.get_content_type() == "application/json" else Bootstrap(content)
    )


def _decoded(content: bytes) -> Bootstrap:
    """The bootstrap with the settings for the runner. Raises BootstrapRefused."""
    try:
        document = json.loads(content)
        config = base64.b64decode(document["bootstrap"])
        sidecar = document.get("kumaSidecarConfiguration") or {}
        applications = (sidecar.get("metrics") or {}).get("aggregate") or ()
        address = (sidecar.get("networking") or {}).get("address") or ""
        networking = sidecar.get("dataplaneNetworking")
        return Bootstrap(config, address, applications, None if networking is None else dict(networking))
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise BootstrapRefused(f"bootstrap: the control plane sent an invalid response: {error}") from None


def can_cap_rto() -> bool:
    """Return whether the kernel has TCP_RTO_MAX_MS. Envoy fails a connection with an unknown socket option."""
    with socket.socket() as probe:
        try:
            probe.setsockopt(socket.IPPROTO_TCP, _TCP_RTO_MAX_MS, 2000)
        except OSError:
            return False
    return True
