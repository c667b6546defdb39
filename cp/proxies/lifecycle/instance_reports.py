"""The status that a runner reports of its host and application, with the limits on that input (ADR 263)."""

from __future__ import annotations

from typing import Annotated, Literal

import msgspec

from dp.instance.status import APPLICATIONS_MAX, BYPASSING_MAX, EXCLUDED_PORTS_MAX, METADATA_KEY
from mesh.kinds.observability.insights import InstanceStatus
from mesh.kinds.proxies.dataplane import DATAPLANE
from mesh.kinds.proxies.pods import is_pod
from mesh.proxies.container_networks import NETWORK_TAG
from mesh.proxies.coverage import permissive_ports
from mesh.reader import Reader
from mesh.resource import Resource
from xds.config_source import NodeInfo
from xds.model.inputs.facts import is_http

_Address = Annotated[str, msgspec.Meta(pattern=r"\A[0-9A-Fa-f.:]{2,45}\Z")]
_Port = Annotated[int, msgspec.Meta(ge=1, le=65535)]
_Word = Annotated[str, msgspec.Meta(pattern=r"\A[!-~]{0,64}\Z")]
_OLD_ENVOYS_MAX = 16


class _Socket(msgspec.Struct, frozen=True, rename="camel"):
    address: _Address
    port: _Port


class _Bypassing(_Socket, frozen=True):
    destination: _Address = ""


class _Busy(msgspec.Struct, frozen=True, omit_defaults=True):
    port: _Port
    address: _Address = ""


class _Stopped(_Socket, frozen=True):
    has_listened: bool = False


class _OldEnvoy(msgspec.Struct, frozen=True, rename="camel"):
    run_id: _Word
    runner: _Word = ""
    envoy: _Word = ""
    connections: Annotated[int, msgspec.Meta(ge=0, lt=1 << 32)] = 0
    reauthorizes: bool = False


class InstanceReport(msgspec.Struct, frozen=True, rename="camel"):
    """An InstanceStatus as a runner may send it."""

    sequence: Annotated[int, msgspec.Meta(ge=0, lt=1 << 53)]
    redirection: Literal["pending", "lost"] | None = None
    stopped: Annotated[tuple[_Stopped, ...], msgspec.Meta(max_length=APPLICATIONS_MAX)] = ()
    transition: Literal["joining", "leaving"] | None = None
    bypassing: Annotated[tuple[_Bypassing, ...], msgspec.Meta(max_length=BYPASSING_MAX)] = ()
    busy: Annotated[tuple[_Busy, ...], msgspec.Meta(max_length=BYPASSING_MAX)] = ()
    container_calls: Annotated[tuple[_Socket, ...], msgspec.Meta(max_length=BYPASSING_MAX)] = ()
    excluded_outbound_ports: Annotated[tuple[_Port, ...], msgspec.Meta(max_length=EXCLUDED_PORTS_MAX)] = ()
    old_envoys: Annotated[tuple[_OldEnvoy, ...], msgspec.Meta(max_length=_OLD_ENVOYS_MAX)] = ()


def newer_status(recorded: InstanceStatus | None, report: InstanceReport | None) -> InstanceStatus | None:
    """Return the status to record. A runner asks several replicas, so its reports may arrive out of order."""
    if report is None or (recorded is not None and recorded.sequence >= report.sequence):
        return recorded
    return msgspec.convert(msgspec.to_builtins(report), InstanceStatus)


def initial_status(node: NodeInfo) -> InstanceStatus | None:
    """Return the status with which a runner has started an Envoy; None if it is missing, invalid or outdated."""
    text = node.metadata.get(METADATA_KEY)
    # An Envoy that already has a configuration may have started long ago.
    if node.resumed or not isinstance(text, str):
        return None
    try:
        return newer_status(None, msgspec.json.decode(text, type=InstanceReport))
    except (msgspec.DecodeError, RecursionError):
        return None


def watched_applications(reader: Reader, proxy: Resource | None) -> list[dict[str, str | int]]:
    """Return the applications that a proxy's runner watches, in the form that `dp.instance.applications` reads."""
    if proxy is None or not DATAPLANE.owns(proxy) or proxy.spec.networking is None or is_pod(proxy):
        return []
    networking = proxy.spec.networking
    permissive = permissive_ports(reader, proxy)
    applications: list[dict[str, str | int]] = []
    for inbound in networking.inbound[:APPLICATIONS_MAX]:
        # In a container network, callers choose an instance by its address, and not every declared port is in use.
        if inbound.state == "Ignored" or NETWORK_TAG in (inbound.tags or {}):
            continue
        address, port = networking.application_of(inbound, is_redirected=False)
        redirected, _ = networking.application_of(inbound, is_redirected=True)
        applications.append(
            {
                "inboundPort": inbound.port,
                "address": address,
                "redirectedAddress": redirected,
                "port": port,
                "permissive": inbound.port in permissive,
                "http": is_http(inbound.app_protocol),
            }
        )
    return applications
