"""`raftmesh dp run --proxyless`: registers a workload, and serves its gRPC library in place of an Envoy."""

import asyncio
import contextlib
import os
import time
from collections.abc import AsyncIterator, Mapping
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from dp.cache.bootstrap import control_planes_in
from dp.cache.relay import Upstream
from dp.control_plane import fetch_bootstrap
from dp.credentials.credential import Credential
from dp.credentials.state import state_file
from dp.discovery.polling import ReplicaPoller
from dp.drain_socket import serve_drains
from dp.envoy.admin import parse_bootstrap
from dp.envoy.bootstrap import Bootstrap
from dp.envoy.draining import DEREGISTRATION_TIMEOUT_S
from dp.envoy.run_id import with_new_run_id
from dp.errors import IN_USE, BadInput, BootstrapRefused
from dp.http.messages import Request, ServerResponse
from dp.http.server import serve_http
from dp.options import Options
from dp.proxyless import files
from dp.proxyless.messages import Node
from dp.proxyless.relay import Relay
from dp.proxyless.servers import is_still_serving, remember_servers
from dp.reports import Reports
from dp.rpc import serve_grpc
from dp.runner import READY_POLL_S, Signals, probed_socket, until_address_changes
from dp.workdir import locked_dir, work_dir
from mesh.conditions import Condition
from mesh.proxies import capabilities
from mesh.resource import PROXYLESS
from mesh.tasks.concurrency import race
from raftmesh_api.version import installed_version

SOCKET_BYTES_MAX = 107


async def run(options: Options) -> None:
    """Serve until SIGTERM or SIGINT. SIGUSR2 takes the workload out of the endpoints. Raises RunnerError."""
    signals = Signals(options)

    async def deregister_when_told() -> None:
        await signals.draining.wait()
        await Reports(options).deregister(DEREGISTRATION_TIMEOUT_S)
        await asyncio.Event().wait()

    async def serve() -> None:
        async with serving(options) as relay:
            await race(deregister_when_told(), _check_former_name(options, relay), signals.stopping)
            await Reports(options).deregister(DEREGISTRATION_TIMEOUT_S)

    async def stopped() -> None:
        """Return once a shutdown has run out of time. This also aborts a start that waits for a control plane."""
        await asyncio.shield(signals.stopping)
        await race(signals.ending.wait(), timeout_s=DEREGISTRATION_TIMEOUT_S + 1)

    await until_address_changes(race(serve(), stopped()), options, signals)


async def _check_former_name(options: Options, relay: Relay) -> None:
    """Raise BootstrapRefused if another machine has the name that this one has kept; otherwise wait for ever."""
    while options.yields_name and not relay.has_started:
        if IN_USE in relay.refusal:
            raise BootstrapRefused(relay.refusal)
        await asyncio.sleep(READY_POLL_S)
    await asyncio.Event().wait()


@contextlib.asynccontextmanager
async def serving(options: Options) -> AsyncIterator[Relay]:
    """Serve the applications of a workload inside the block. Raises RunnerError."""
    options, relays = _announced(options), list[Relay]()
    async with contextlib.AsyncExitStack() as stack:
        private = stack.enter_context(work_dir(options.work_dir))
        shared = _shared_dir(options, stack)
        if (probed := probed_socket(options)) is not None:
            stack.enter_context(serve_http(probed, partial(_respond, relays)))
        credential = Credential(options, state_file(options, None))
        await credential.start()
        stack.callback(asyncio.ensure_future(credential.run()).cancel)
        config = with_new_run_id(_confirmed(await fetch_bootstrap(options, "", time.monotonic)), private)
        if options.replicas is not None:
            stack.callback(asyncio.ensure_future(ReplicaPoller(options, credential.renew_soon).run()).cancel)
        node = _node(config["node"], is_serving=await is_still_serving(private))
        upstream = Upstream(control_planes_in(config, options.cp_addresses), options)
        relay = Relay(node, upstream.stream, shared)
        relay.on_listeners = partial(remember_servers, private)
        relays.append(relay)
        await stack.enter_async_context(serve_grpc(str(shared / files.SOCKET), relay.methods))
        (shared / files.SOCKET).chmod(0o666)
        files.write_bootstrap(shared, config["node"]["id"])
        stack.callback(asyncio.ensure_future(relay.run()).cancel)
        reports = Reports(
            options, lambda: {Condition.STORAGE: credential.storage_problem}, omitted_sni=relay.omitted_sni
        )
        stack.callback(asyncio.ensure_future(reports.watch_proxyless()).cancel)
        await stack.enter_async_context(serve_drains(options, reports))
        yield relay


def _announced(options: Options) -> Options:
    """The options with the label and the feature by which the control plane knows a proxyless workload."""
    resource = options.resource
    if resource is not None and isinstance(labels := resource.get("labels") or {}, Mapping):
        resource = {**resource, "labels": {**labels, PROXYLESS: "true"}}
    features = {**options.features, capabilities.PROXYLESS: True, capabilities.TOKEN_RENEWAL: True}
    return replace(options, resource=resource, features=features, dns_port=0)


def _shared_dir(options: Options, stack: contextlib.AsyncExitStack) -> Path:
    directory = options.proxyless_dir
    assert directory is not None
    if len(os.fsencode(directory / files.SOCKET)) > SOCKET_BYTES_MAX:
        raise BadInput(
            f"--proxyless-dir {directory}: is too long for the path of a socket; use a shorter one"
        )
    if directory.resolve() == options.work_dir.resolve():
        raise BadInput("--proxyless-dir: must not be --work-dir, which has the token")
    stack.enter_context(locked_dir(directory, "--proxyless-dir"))
    if options.in_pod:  # only the containers of the pod mount its volume, and they have other users
        directory.chmod(0o755)
    else:
        files.check_closed(directory)
    return directory


def _confirmed(bootstrap: Bootstrap) -> Mapping[str, Any]:
    if not (bootstrap.networking or {}).get(capabilities.PROXYLESS):
        raise BootstrapRefused("--proxyless: Kuma does not serve proxyless workloads")
    return parse_bootstrap(bootstrap.config)


def _node(of_envoy: Mapping[str, Any], *, is_serving: bool) -> Any:
    """Build the workload's xDS node from that of an Envoy bootstrap.

    If the node has a version, the workload gets no calls until its application has accepted a server listener.
    """
    version = "" if is_serving else installed_version("raftmesh")
    node = Node(id=of_envoy["id"], cluster=of_envoy["cluster"], user_agent_version=version)
    metadata = of_envoy["metadata"]
    node.metadata.update({key: metadata[key] for key in metadata if not key.startswith("dataplane.admin.")})
    return node


def _respond(relays: list[Relay], asked: Request) -> ServerResponse:
    """Respond to /ready and /live. Readiness does not depend on the application, which may be waiting for it."""
    path = asked.path.partition("?")[0]
    if path not in ("/ready", "/live"):
        return ServerResponse(404, "only /ready and /live exist\n")
    if path == "/ready" and relays and relays[0].refusal:
        return ServerResponse(503, f"NOT_READY: the control plane refuses this workload: {relays[0].refusal}")
    if path == "/ready" and not (relays and relays[0].has_started):
        return ServerResponse(503, "NOT_READY: no control plane has responded yet")
    return ServerResponse(200, "LIVE\n")
