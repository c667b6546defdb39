"""Generate the adapter listener, clusters and secret that connect MeshOPA's ext_authz filter to OPA.

    listener --ext_authz--> adapter (a listener of the same Envoy, opa.lua) --REST--> OPA, a child of the runner
    control plane --SDS--> Envoy --GET /opa--> runner

The Rego and OPA's configuration may come from Secrets, so they travel as a secret, which no dump of Envoy shows.

The adapter builds the input of OPA's Envoy plugin, which the usual build of OPA lacks. It is used even where a build
has the plugin, because two paths would have to give the same decisions. Lua in the listener itself would save a hop,
but it fails open, and cannot hold a request back while it reads a part of the body.
"""

import base64
import hashlib
import json
from collections.abc import Iterator
from functools import partial
from importlib import resources
from typing import Any

import msgspec

from mesh.formats.durations import parse_ns
from mesh.kinds.security import meshopa
from mesh.kinds.security.meshopa import KIND, AuthConfig, RequestBody
from xds.engine import Context, derivation
from xds.envoy.draft import ADS, Draft, encode_draft, named_extension, wrap_value
from xds.envoy.messages import cluster, hcm, transparency
from xds.envoy.policies.opa import ADAPTER, TIMEOUT
from xds.envoy.resources.backends import Item
from xds.model.inputs.client import Client
from xds.model.inputs.policy_config import KindConfigs, Names, config_of
from xds.model.inputs.secret_material import secret_value
from xds.types import CLUSTER, LISTENER, SECRET, Encoded

AGENT = "system_opa_agent"
DOCUMENT = "system_opa_document"
# Limits for one proxy's Rego modules and OPA configuration. Envoy copies them each time the runner polls, every second.
DOCUMENT_BYTES_MAX = 512 << 10
MODULES_MAX = 4 * meshopa.MODULES_MAX

_INJECTOR = "envoy.extensions.filters.http.credential_injector.v3.CredentialInjector"
_GENERIC = "envoy.extensions.http.injected_credentials.generic.v3.Generic"
_SCRIPT = resources.files(__package__).joinpath("opa.lua").read_text()
# The secret is an entity tag of 64 characters, and the document in base64.
_SERVE = """
function envoy_on_request(handle)
  local headers = handle:headers()
  local secret = headers:get("x-opa-document")
  headers:remove("x-opa-document")
  if headers:get(":path") ~= "/opa" then return end
  if not secret then return handle:respond({[":status"] = "503"}, "") end
  local tag = secret:sub(1, 64)
  if headers:get("if-none-match") == tag then return handle:respond({[":status"] = "304"}, "") end
  handle:respond({[":status"] = "200", etag = tag}, secret:sub(65))
end
"""


def has_agent(proxy: KindConfigs, client: Client) -> bool:
    """Return whether a proxy has a MeshOPA, and a runner that can start OPA."""
    return client.capabilities.has_opa_agent and KIND.name in dict(proxy)


def opa_items(mesh: str, proxy: KindConfigs, names: Names, client: Client) -> Iterator[Item]:
    """Yield the resources for the MeshOPAs of a proxy. Without an agent, the adapter has no endpoint."""
    config = config_of(KIND, proxy)
    if config is None:
        return
    socket = client.socket("opa-adapter") if has_agent(proxy, client) else ""
    yield Item(CLUSTER, ADAPTER, local_cluster.query(ADAPTER, socket))
    if socket:
        yield Item(CLUSTER, AGENT, local_cluster.query(AGENT, client.socket("opa")))
        yield Item(LISTENER, ADAPTER, adapter_listener.query(socket, config.auth_config or AuthConfig()))
        yield Item(SECRET, DOCUMENT, document_secret.query(mesh, names))


@derivation
def local_cluster(ctx: Context, name: str, socket: str) -> Encoded:
    """Return the cluster for the OPA adapter or the OPA agent.

    Args:
        socket: The path of its Unix socket; "" for a cluster without endpoints.
    """
    draft = cluster.static(name, socket, 0)
    if not socket:
        draft["load_assignment"]["endpoints"] = []
    # Only the listeners limit the requests in flight: an overflow here would count as a failure of the agent.
    cluster.remove_default_limits(draft)
    cluster.set_http_version(draft, http2=name == ADAPTER)
    return encode_draft(CLUSTER, draft)


@derivation
def adapter_listener(ctx: Context, socket: str, auth: AuthConfig) -> Encoded:
    """Return the listener that translates ext_authz checks to OPA queries. Its size limits exceed its callers'."""
    body = auth.request_body or RequestBody()
    settings = (
        f'local SETTINGS = {{cluster = "{AGENT}", timeout_ms = {parse_ns(auth.timeout or TIMEOUT) // 10**6}, '
        f"has_body = {json.dumps(bool(body.max_size))}, raw_body = {json.dumps(bool(body.send_raw_body))}}}\n"
    )
    failed = {"match": {"prefix": ""}, "direct_response": {"status": 500}}
    manager = hcm.http_manager(ADAPTER, hcm.route_config(ADAPTER, ADAPTER, [failed]))
    manager["typed_config"] |= {
        "generate_request_id": wrap_value(False),
        "forward_client_cert_details": "ALWAYS_FORWARD_ONLY",
        "max_request_headers_kb": wrap_value(256),
        "common_http_protocol_options": {"max_headers_count": wrap_value(2 * transparency.HEADERS_COUNT_MAX)},
    }
    hcm.insert_http_filter(manager["typed_config"], hcm.lua_filter(settings + _SCRIPT))
    draft = {
        "name": ADAPTER,
        "stat_prefix": ADAPTER,
        "address": {"pipe": {"path": socket}},
        "per_connection_buffer_limit_bytes": wrap_value(2 * meshopa.BODY_BYTES_MAX),
        "filter_chains": [{"filters": [manager]}],
    }
    return encode_draft(LISTENER, draft)


def serve_document(manager: Draft) -> None:
    """Make the runner's configuration listener serve `/opa` from the SDS secret with the Rego and OPA's settings."""
    generic = {"credential": {"name": DOCUMENT, "sds_config": ADS}, "header": "x-opa-document"}
    injector = {
        "overwrite": True,
        "allow_request_without_credential": True,
        "credential": named_extension("envoy.http.injected_credentials.generic", _GENERIC, generic),
    }
    name = "envoy.filters.http.credential_injector"
    hcm.insert_http_filter(manager, named_extension(name, _INJECTOR, injector))
    hcm.insert_http_filter(manager, hcm.lua_filter(_SERVE))


@derivation
def document_secret(ctx: Context, mesh: str, names: Names) -> Encoded:
    """Return the SDS secret with a proxy's Rego modules and OPA configuration, in the format of dp/opa/agent.py.

    Args:
        names: The MeshOPAs, by ascending priority.
    """
    try:
        document = msgspec.json.encode(_document(ctx, mesh, names))
        if len(document) > DOCUMENT_BYTES_MAX:
            raise ValueError(
                f"its MeshOPAs have more than {DOCUMENT_BYTES_MAX >> 10} KiB; use a bundle server"
            )
    except ValueError as error:
        document = msgspec.json.encode({"error": str(error)})
    value = hashlib.sha256(document).hexdigest() + base64.b64encode(document).decode()
    draft = {"name": DOCUMENT, "generic_secret": {"secret": {"inline_string": value}}}
    return encode_draft(SECRET, draft)


def _document(ctx: Context, mesh: str, names: Names) -> dict[str, Any]:
    """Collect the Rego modules and the agent configuration from MeshOPAs.

    Raises:
        ValueError: There are too many modules, or a source is unreadable or invalid. A decision without one of the
            modules could allow too much.
    """
    policies = [policy for name in names if (policy := KIND.get(ctx, mesh, name)) is not None]
    modules: list[dict[str, Any]] = []
    config = ""
    secret = partial(secret_value, ctx, mesh)
    if sum(len(resource.spec.default.append_policies or ()) for resource in policies) > MODULES_MAX:
        raise ValueError(f"its MeshOPAs have more than {MODULES_MAX} modules; merge some of them")
    configuring = [resource for resource in policies if resource.spec.default.agent_config is not None][-1:]
    sandboxed = []
    for policy in policies:
        default, where = policy.spec.default, f"MeshOPA {policy.display_name}"
        try:
            for index, module in enumerate(default.append_policies or ()):
                name = where = f"MeshOPA {policy.display_name}, appendPolicies[{index}]"
                if meshopa.is_sandboxed(policy):
                    sandboxed.append(len(modules))
                modules.append(
                    {"name": name, "rego": module.rego.read(secret), "decides": not module.ignore_decision}
                )
            if default.agent_config is not None and policy is configuring[0]:
                where = f"MeshOPA {policy.display_name}, agentConfig"
                meshopa.check_agent_config(config := default.agent_config.read(secret))
        except ValueError as error:
            raise ValueError(f"{where}: {error}") from None
    # The positions are listed apart, because an older runner fails on an unknown field of a module.
    # Such a runner ignores them, and so does not confine a namespace's Rego.
    return {"modules": modules, "config": config} | ({"sandboxed": sandboxed} if sandboxed else {})
