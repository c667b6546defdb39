"""`POST /bootstrap`: the configuration with which a data-plane proxy starts its Envoy.

The request identifies the proxy and lists the features of its runner; the response is the Envoy bootstrap of
cp/proxies/server/bootstrap_config.py, as YAML or inside JSON. The request may contain the Dataplane
(`dataplaneResource`), which is validated here and registered when the proxy opens its stream; otherwise
the Dataplane must exist already.

Errors are plain text, because Kuma's runner prints them as they are: 400 if the proxy could not verify this
control plane, 404 (without text: the runner retries) if the Dataplane does not exist yet, 422 if the request
is invalid.
"""

import asyncio
import base64
import contextlib
import ipaddress
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any
from urllib.parse import urlsplit

import orjson
from aiohttp import web
from cryptography import x509

from cp.http_errors import Problem
from cp.limits import BODY_BYTES_MAX, BODY_TIMEOUT_S, YAML_INLINE_BYTES_MAX
from cp.net.request_body import check_document, parse_yaml_inline
from cp.pki.certificates.x509 import host_names, is_ca
from cp.proxies.lifecycle.instance_reports import declared_checks, watched_applications
from cp.proxies.server.bootstrap_config import (
    ADMIN_SOCKET,
    SOCKET_PATH_MAX,
    Admin,
    Parameters,
    build,
    to_yaml,
)
from cp.proxies.server.bootstrap_request import BootstrapError, BootstrapRequest, decode_request, metadata_of
from cp.runtime.settings.schema import Config
from dp.control_plane import FORMAT_HEADER
from dp.envoy.token_file import can_read_token, reading_token
from mesh.admission.mistakes import find_mistakes
from mesh.admission.validation import validate
from mesh.documents.codec import decode
from mesh.errors import BadRequest, Invalid
from mesh.features import Feature
from mesh.kinds.proxies.dataplane import DATAPLANE
from mesh.kinds.proxies.dataplane_networking import Networking
from mesh.kinds.proxies.pods import workload_service
from mesh.policy.proxyless import mesh_refusal
from mesh.proxies import capabilities
from mesh.proxies.scraping import prometheus_of
from mesh.proxies.types import KIND_OF_TYPE, SIDECAR
from mesh.reader import Reader
from mesh.records.loading import loading_of
from mesh.resource import PROXYLESS, Resource, is_proxyless
from xds.config_source import Authenticator, NodeInfo, StreamRefused
from xds.server.addresses import plain_address

PORT_MAX = 65535
CP_ADDRESSES_MAX = 64
# By the gRPC status of a refusal. Runners try again after 404 and 503.
HTTP_STATUS = {"UNAUTHENTICATED": 401, "NOT_FOUND": 404, "UNAVAILABLE": 503}
# A kuma-dp before this version expects a port.
ADMIN_SOCKET_SINCE = (2, 14)

TOKEN_REQUIRED = (
    "dataplaneToken: is required; start the proxy with --join-token and the output of `raftmesh generate join-token`. "
    "For kuma-dp, generate a token with `raftmesh generate dataplane-token -f DATAPLANE_FILE --valid-for 720h > FILE` "
    "(for a ZoneIngress or ZoneEgress: `generate zone-token`) and start the proxy with --dataplane-token-file=FILE"
)
NOT_A_CA = (
    "caCert: is not a CA certificate (its basic constraints have CA: false); set --ca-cert-file of the proxy to the "
    "CA that signed the control plane's certificate, or save that CA as ca.crt beside the control plane's "
    "tlsCertFile and generate a new join token"
)


@dataclass(frozen=True, slots=True)
class Settings:
    """The control-plane settings that determine Envoy bootstraps.

    Attributes:
        cert_pem: The certificate that the data-plane server presents, with its chain.
        ca_pem: Returns the CA for proxies that bring none. With b"", they trust the certificate itself.
        stats_interval_s: Returns how often a new proxy sends statistics; 0 while it must not. None if proxies do not
            report their traffic.
    """

    config: Config
    cert_pem: bytes
    listen_port: int
    ca_pem: Callable[[], bytes] = bytes
    stats_interval_s: Callable[[], float] | None = None


@dataclass(frozen=True, slots=True)
class BootstrapResponse:
    """A bootstrap, and the settings for the runner."""

    config: dict[str, Any]
    sidecar: dict[str, Any]


class Bootstrap:
    """Handles bootstrap requests, based on the current view."""

    def __init__(self, settings: Settings, view: Callable[[], Reader], admission: Authenticator) -> None:
        self._settings = settings
        self._params = settings.config.bootstrap_server.params
        self._authn = settings.config.dp_server.authn
        self._view = view
        self._admission = admission
        self._certificate = x509.load_pem_x509_certificate(settings.cert_pem)

    def routes(self) -> list[web.RouteDef]:
        return [web.post("/bootstrap", self.handle)]

    async def handle(self, request: web.Request) -> web.Response:
        """Respond to `POST /bootstrap` with an Envoy bootstrap, or with a plain-text error."""
        try:
            asked = decode_request(await read_body(request))
            # kuma-dp does not repeat the host in the body.
            asked.host = asked.host or _host(request.headers.get("Host", ""))
            response = await self.respond(asked, plain_address(request.remote) if request.remote else "")
        except BootstrapError as error:
            return web.Response(status=error.status, text=error.text)
        if request.headers.get(FORMAT_HEADER) == "json":
            text = orjson.dumps(response.config, option=orjson.OPT_INDENT_2 | orjson.OPT_SORT_KEYS).decode()
        else:
            text = to_yaml(response.config)
        if "application/json" not in request.headers.get("Accept", ""):
            return web.Response(text=text, content_type="text/x-yaml")
        encoded = base64.b64encode(text.encode()).decode()
        body = {"bootstrap": encoded, "kumaSidecarConfiguration": response.sidecar}
        return web.Response(body=orjson.dumps(body), content_type="application/json")

    async def respond(self, request: BootstrapRequest, source: str = "") -> BootstrapResponse:
        """Return the bootstrap for a request from the IP address `source`. Raises BootstrapError."""
        proxy_type = request.proxy_type or SIDECAR
        if proxy_type not in KIND_OF_TYPE:
            raise BootstrapError(
                422, f"proxyType: {proxy_type!r} is unknown; must be one of {', '.join(KIND_OF_TYPE)}"
            )
        self._require_token(request, proxy_type)
        resource = await self._resource(request, proxy_type, source)
        self._check_proxyless(request, resource)
        addresses = self._addresses(request)
        config, stats_interval_s = self._settings.config, self._settings.stats_interval_s
        interval_s = stats_interval_s() if stats_interval_s is not None else 0.0
        flags = self._flags(request, resource, proxy_type, counts_traffic=bool(interval_s))
        counting = capabilities.TRAFFIC_STATS in flags
        parameters = Parameters(
            mesh=resource.mesh,
            name=resource.name,
            service=_service(resource, proxy_type),
            addresses=addresses,
            ca_pem=self._ca(request, addresses[0][0]),
            proxy_type=proxy_type,
            workdir=request.workdir or "",
            features=flags,
            token="" if self._authn.enable_reloadable_tokens else request.dataplane_token or "",
            token_path=(request.dataplane_token_path or "") if self._authn.enable_reloadable_tokens else "",
            admin=self._admin(request, resource),
            hds=config.dp_server.hds.enabled,
            load_reports=stats_interval_s is not None and proxy_type == SIDECAR and not counting,
            stats_interval_s=interval_s if counting else 0.0,
            # Envoy only accepts seconds, not "250ms".
            connect_timeout=f"{self._params.xds_connect_timeout:.9f}".rstrip("0").rstrip(".") + "s",
            builtin_gateway=proxy_type == SIDECAR and resource.spec.is_builtin_gateway,
            gateway_connections_max=config.proxy.gateway.global_downstream_max_connections,
            heap_bytes_max=(request.resources and request.resources.max_heap_size_bytes) or 0,
            fail_over=bool(request.cp_addresses),
            envoy_release=request.envoy,
            metadata=metadata_of(request),
        )
        sidecar: dict[str, Any] = {
            "networking": {"corefileTemplate": None, "address": resource.spec.networking.address},
            "metrics": {"aggregate": list(self._applications(resource))},
        }
        if proxy_type == SIDECAR and request.cp_addresses is not None:  # our own runner
            sidecar["dataplaneNetworking"] = _redirected_networking(resource.spec.networking)
            if applications := watched_applications(self._view(), resource):
                sidecar["dataplaneNetworking"]["applications"] = applications
            if checks := declared_checks(resource):
                sidecar["dataplaneNetworking"]["checks"] = checks
            if is_proxyless(resource.labels):
                sidecar["dataplaneNetworking"][capabilities.PROXYLESS] = True
        return BootstrapResponse(self._rereading(build(parameters), request), sidecar)

    # --- identity of the proxy -----------------------------------------------------------------

    def _check_proxyless(self, request: BootstrapRequest, resource: Resource) -> None:
        """Raise BootstrapError unless the runner and the Dataplane agree on proxyless mode, and the mesh allows it.

        The Dataplane's label decides which configuration it gets.
        """
        is_wanted = request.announced.is_proxyless
        if is_wanted != is_proxyless(resource.labels):
            raise BootstrapError(
                422,
                f'labels["{PROXYLESS}"]: must be "true" for `raftmesh dp run --proxyless`, and only for that; change '
                "the Dataplane or the command",
            )
        if is_wanted and (refusal := mesh_refusal(self._view().get("Mesh", "", resource.mesh))):
            raise BootstrapError(422, f"--proxyless: {refusal}")

    def _flags(
        self, request: BootstrapRequest, resource: Resource, proxy_type: str, *, counts_traffic: bool
    ) -> list[str]:
        """Return the feature flags of the proxy's node: those of its runner, and those of our settings."""
        is_sidecar = proxy_type == SIDECAR
        discovers_filters = self._params.filter_discovery and not is_proxyless(resource.labels)
        wanted = {
            capabilities.TRAFFIC_STATS: counts_traffic,
            capabilities.FILTER_DISCOVERY: discovers_filters,
            capabilities.HTTP_FILTER_DISCOVERY: discovers_filters,
            capabilities.LEAN_STATS: is_sidecar and self._params.lean_stats,
            # An older replica ignores this flag, so it would change the listeners of a proxy that moves to it.
            capabilities.OTEL_LOG_SERVICE: Feature.OTEL_LOG_SERVICE.is_enabled(self._view()),
            capabilities.DELTA: is_sidecar and self._is_on_demand(resource),
        }
        settings = [flag for flag, is_wanted in wanted.items() if is_wanted]
        return capabilities.node_flags(request.features or (), request.versions, settings)

    def _is_on_demand(self, dataplane: Resource) -> bool:
        mesh = self._view().get("Mesh", "", dataplane.mesh)
        return loading_of(dataplane, mesh) == "OnDemand"

    def _rereading(self, config: dict[str, Any], request: BootstrapRequest) -> dict[str, Any]:
        """Let the Envoy of a runner that does not renew its token, such as kuma-dp, use a replaced token file."""
        envoy = str(((request.version and request.version.envoy) or {}).get("version"))
        path = request.dataplane_token_path
        if not (self._authn.reread_token_files and path and can_read_token(envoy)):
            return config
        return config if request.announced.renews_token else reading_token(config, path, keep_header=True)

    def _require_token(self, request: BootstrapRequest, proxy_type: str) -> None:
        authn = self._authn
        of_proxy = authn.dp_proxy if proxy_type == SIDECAR else authn.zone_proxy
        given = request.dataplane_token_path if authn.enable_reloadable_tokens else request.dataplane_token
        if of_proxy.type != "none" and not given:
            raise BootstrapError(422, TOKEN_REQUIRED)

    async def _resource(self, request: BootstrapRequest, proxy_type: str, source: str) -> Resource:
        kind = KIND_OF_TYPE[proxy_type]
        mesh = (request.mesh or "default") if proxy_type == SIDECAR else ""
        if request.dataplane_resource:
            document = _document(request.dataplane_resource)
            # The token first: what follows may take long.
            named = [request.mesh or document.get("mesh", mesh), request.name or document.get("name", "")]
            await self._admit(request, proxy_type, ".".join(map(str, named)), None)
            _check_values(document)
            sent = _validated(document, kind, request.mesh, request.name)
            await self._admit(request, proxy_type, f"{sent.mesh}.{sent.name}", document, source)
            return sent
        if not request.name:
            raise BootstrapError(422, "name: cannot be empty")
        await self._admit(request, proxy_type, f"{mesh}.{request.name}", None, source)
        resource = self._view().get(kind, mesh, request.name)
        if resource is None or resource.spec.networking is None:
            raise BootstrapError(404)
        return resource

    async def _admit(
        self,
        request: BootstrapRequest,
        proxy_type: str,
        node_id: str,
        document: Mapping[str, Any] | None,
        source: str = "",
    ) -> None:
        """Check the token in the same way as for the proxy's stream, so that the runner can report a refusal at once.

        Envoy would retry for ever instead. A token that Envoy reads from a file is not part of the request.
        """
        if self._authn.enable_reloadable_tokens and not request.dataplane_token:
            return
        metadata = {"dataplane.proxyType": proxy_type}
        if document is not None:
            metadata["dataplane.resource"] = orjson.dumps(document).decode()
        try:
            headers = {"authorization": request.dataplane_token or ""}
            await self._admission.admit(NodeInfo(node_id, metadata=metadata, address=source), headers)
        except StreamRefused as refused:
            status = HTTP_STATUS.get(refused.code, 422)
            raise BootstrapError(status, refused.detail) from refused

    # --- how the proxy finds and trusts the control plane ---------------------------------------

    def _addresses(self, request: BootstrapRequest) -> Sequence[tuple[str, int]]:
        own_port = self._params.xds_port or self._settings.listen_port
        own = (self._params.xds_host or request.host or "localhost", own_port)
        listed = [_address(url, own_port) for url in (request.cp_addresses or [])[:CP_ADDRESSES_MAX]]
        # This control plane comes first: it is alive, and the proxy has verified its name.
        return list(dict.fromkeys([own, *listed] if own in listed or not listed else listed))

    def _ca(self, request: BootstrapRequest, host: str) -> bytes:
        if not request.ca_cert:
            self._check_names(host)
            return self._settings.ca_pem() or self._settings.cert_pem
        pem = request.ca_cert.encode()
        try:
            certificates = x509.load_pem_x509_certificates(pem)
        except ValueError:
            raise BootstrapError(
                400, "caCert: is not a PEM certificate; check --ca-cert-file of the proxy"
            ) from None
        if not all(map(is_ca, certificates)):
            raise BootstrapError(400, NOT_A_CA)
        return pem

    def _check_names(self, host: str) -> None:
        names = host_names(self._certificate)
        if any(_matches(name, host) for name in names):
            return
        raise BootstrapError(
            400,
            f"host: the control plane's certificate is valid for {', '.join(names) or 'no host'}, not for {host!r}; "
            "use one of these in --cp-address, or run `raftmesh generate tls-certificate --type=server "
            f"--hostname={host}` and set the control plane's general.tlsCertFile and general.tlsKeyFile",
        )

    # --- Envoy's admin interface ----------------------------------------------------------------

    def _admin(self, request: BootstrapRequest, resource: Resource) -> Admin | None:
        """Return the address of Envoy's admin interface: a Unix socket if possible, otherwise a port, or None.

        With a socket, many proxies can share a host, and applications cannot stop them.
        """
        params, declared = self._params, resource.spec.networking.admin
        configured_port = (declared and declared.port) or 0
        log, address = params.admin_access_log_path, params.admin_address
        path = f"{request.workdir}/{ADMIN_SOCKET}"
        if not request.workdir or len(path) > SOCKET_PATH_MAX:
            path = ""
        offered = request.admin_port or 0
        if request.cp_addresses is None or not 0 < offered <= PORT_MAX:
            offered = 0
        # The Dataplane of every pod has a port. On loopback, the pod's application could reach it.
        in_pod = request.announced.in_pod
        if path and request.cp_addresses is not None and (in_pod or not configured_port):
            return Admin(path=path, port=configured_port or offered, access_log=log)
        port = configured_port or offered or params.admin_port
        if not params.envoy_admin_unix_socket or request.release < ADMIN_SOCKET_SINCE:
            path = ""
        return Admin(address, port, path, log) if port else None

    def _applications(self, resource: Resource) -> Iterator[dict[str, Any]]:
        """The applications whose metrics the runner adds to those of Envoy, by `Mesh.metrics`."""
        mesh = self._view().get("Mesh", "", resource.mesh) if DATAPLANE.owns(resource) else None
        settings = prometheus_of(mesh and mesh.spec, resource.spec)
        for application in settings.aggregate if settings is not None else ():
            if application.enabled is not False:
                address = application.address or resource.spec.networking.address
                yield {
                    "name": application.name,
                    "address": address,
                    "port": application.port,
                    "path": application.path,
                }


async def read_body(request: web.Request) -> bytes:
    """Return the whole body, limited in size and time, because any client may send it. Raises BootstrapError."""
    body = bytearray()
    try:
        async with asyncio.timeout(BODY_TIMEOUT_S):
            async for chunk in request.content.iter_any():
                body += chunk
                if len(body) > BODY_BYTES_MAX:
                    raise BootstrapError(413, f"request: exceeds the limit of {BODY_BYTES_MAX} bytes")
    except TimeoutError:
        raise BootstrapError(408, f"request: did not arrive within {BODY_TIMEOUT_S:g} s") from None
    return bytes(body)


def _document(text: str) -> dict[str, Any]:
    """The Dataplane in a request, from JSON or short YAML. Takes at most some milliseconds. Raises BootstrapError."""
    try:
        document = orjson.loads(text)
    except orjson.JSONDecodeError:
        document = _yaml_document(text)
    if not isinstance(document, dict):
        raise BootstrapError(422, "dataplaneResource: must be an object")
    return document


def _yaml_document(text: str) -> object:
    """Parse YAML, which is limited in size: it takes a thousand times as long as JSON, and any client may send it.
    Runners send JSON."""
    if len(text) > YAML_INLINE_BYTES_MAX:
        raise BootstrapError(
            422, f"dataplaneResource: must be JSON, or YAML of at most {YAML_INLINE_BYTES_MAX} characters"
        )
    with _convert_errors():
        documents = parse_yaml_inline(text.encode())
    return documents[0] if len(documents) == 1 else documents


def checked_dataplane(document: dict[str, Any], kind: str = "Dataplane") -> Resource:
    """Return the Dataplane or zone proxy that a runner sends. Raises BootstrapError."""
    _check_values(document)
    return _validated(document, kind, None, None)


def _check_values(document: dict[str, Any]) -> None:
    with _convert_errors():
        check_document(document)


@contextlib.contextmanager
def _convert_errors() -> Iterator[None]:
    """Convert a Problem of the document into a BootstrapError."""
    try:
        yield
    except Problem as problem:
        raise BootstrapError(422, f"dataplaneResource: {problem.detail.removeprefix('body: ')}") from None


def _validated(document: Mapping[str, Any], kind: str, mesh: str | None, name: str | None) -> Resource:
    try:
        resource = decode(document, kind=kind, mesh=mesh or None, name=name or None)
        errors = [*validate(resource), *find_mistakes({**document, "type": resource.kind})]
    except Invalid as invalid:
        errors = list(invalid.errors)
    except BadRequest as error:
        raise BootstrapError(422, f"dataplaneResource: {error.detail}") from None
    if errors:
        raise BootstrapError(422, "; ".join(f"{error.field}: {error.reason}" for error in errors))
    return resource


def _redirected_networking(networking: Networking) -> dict[str, Any]:
    """The part of a Dataplane's networking that dp/redirection_settings.py reads."""
    inbounds = [
        {"port": inbound.port, "servicePort": inbound.service_port, "serviceAddress": inbound.service_address}
        for inbound in networking.inbound
    ]
    if (proxying := networking.transparent_proxying) is None:
        return {"inbound": inbounds}
    section = {
        "redirectPortInbound": proxying.redirect_port_inbound,
        "redirectPortOutbound": proxying.redirect_port_outbound,
        "ipFamilyMode": proxying.ip_family_mode,
    }
    return {"inbound": inbounds, "transparentProxying": section}


def _service(resource: Resource, proxy_type: str) -> str:
    if proxy_type != SIDECAR:
        return proxy_type
    for tags in resource.spec.tag_sets:
        if tags.get("kuma.io/service"):
            return str(tags["kuma.io/service"])
    return workload_service(resource.labels) or "unknown"


def _address(url: str, default_port: int) -> tuple[str, int]:
    try:
        parts = urlsplit(url if "//" in url else f"//{url}")
        host, port = parts.hostname, parts.port
    except ValueError:
        host, port = None, None
    if not host:
        raise BootstrapError(
            422, f"cpAddresses: {url!r} is not a valid address; use one such as https://10.0.0.1:5678"
        )
    return host, port or default_port


def _host(authority: str) -> str | None:
    """The host in a Host header, without the port; None if there is none."""
    try:
        return urlsplit(f"//{authority}").hostname
    except ValueError:
        return None


def _matches(name: str, host: str) -> bool:
    """Whether a name in a certificate covers a host: it is equal, or has a wildcard for the first label."""
    if name.startswith("*."):
        return host.partition(".")[2].lower() == name[2:].lower()
    try:
        return ipaddress.ip_address(name) == ipaddress.ip_address(host)
    except ValueError:
        return name.lower() == host.lower()
