"""Find gateways whose calls ceased when a change took a listener away. No Envoy counts its clients. Pure."""

from collections.abc import Iterator

from msgspec.structs import replace

from mesh.analysis.diagnostic import diagnostic
from mesh.resource import Resource
from observe.diagnosis.calls.changes import Noted
from observe.diagnosis.calls.evidence import Evidence, ProbableCause
from observe.diagnosis.calls.explanations.destinations import WANTED_S
from observe.diagnosis.calls.rules.handshakes import of_certificates
from observe.traffic.edges import Source

# A shorter pause in the calls of a gateway may be chance.
_PAUSE_S_MAX = 300.0
_MESSAGE = "has had no calls since it lost a listener"
_REMEDY = "undo the change, or move the clients and load balancers to another listener"


def lost_listeners(evidence: Evidence) -> Iterator[ProbableCause]:
    """Yield a cause for each gateway that was in use until it lost a port, a protocol or a certificate."""
    for source, last_call in sorted(evidence.last_gateway_calls.items()):
        if not evidence.window_s < evidence.traffic.now - last_call < WANTED_S:
            continue
        gateway = evidence.gateway_of(source)
        if gateway is None:
            continue
        # Open connections carry calls while they drain. Later calls show that the clients use another listener.
        earliest = last_call - evidence.lag_s - evidence.window_s
        for noted in evidence.suspected(of_certificates(gateway), earliest):
            was_in_use = noted.time_s < last_call + evidence.window_s
            if was_in_use and (loss := _loss(evidence, gateway, noted)):
                yield _cause(evidence, source, gateway, noted, loss, last_call)
                break


def _cause(
    evidence: Evidence, source: Source, gateway: Resource, noted: Noted, loss: str, last_call: float
) -> ProbableCause:
    subject = "Service", source.mesh, source.name, evidence.zone or gateway.zone
    problem = replace(diagnostic("gateway-closed", subject, _MESSAGE, loss, source.name), remedy=_REMEDY)
    has_other_listener = noted.change.type == "MeshGateway" and _sockets(noted.versions[0]) & _sockets(
        gateway
    )
    if has_other_listener and evidence.traffic.now < last_call + _PAUSE_S_MAX:
        # The lost listener may have been unused, and the gateway may be a quiet one.
        problem = replace(problem, severity="unknown")
    return ProbableCause(problem, noted.__eq__, is_configured=True, is_counted=False, covers={gateway.key})


def _loss(evidence: Evidence, gateway: Resource, noted: Noted) -> str:
    """Describe what a change has taken from a MeshGateway; "" if nothing, or if it has been restored."""
    if noted.change.type == "Secret":
        is_missing = evidence.view.get(*noted.key) is None
        return f"the Secret {noted.change.name} with its certificate was deleted" if is_missing else ""
    lost = sorted(_sockets(noted.versions[0]) - _sockets(gateway))
    return ", ".join(f"it no longer accepts {protocol} at port {port}" for port, protocol in lost)


def _sockets(gateway: Resource) -> set[tuple[int, str]]:
    return {(listener.port, listener.protocol) for listener in gateway.spec.conf.listeners}
