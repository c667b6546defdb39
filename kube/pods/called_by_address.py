"""Writes the problem `called-by-address` as an Event of the called Service. Only traffic shows it."""

from cp.runtime.reconciliation.controller import Context, Controller, single_key
from kube.api.cluster import Cluster
from kube.api.objects import SERVICE, Event, Meta
from kube.pods.translators import SERVICES
from mesh.kinds.mesh import MESH
from mesh.kinds.proxies.pods import parse_service_tag
from mesh.kinds.services.service_key import ServiceKey
from mesh.proxies.coverage import has_mtls
from mesh.view import View
from observe.diagnosis.diagnostician import WINDOW_S, Diagnostician
from raftmesh_api.problems import Diagnostic


class Reporter:
    """Emits Events for Services whose pods reject plain-text calls to their pod IPs."""

    def __init__(self, context: Context) -> None:
        self._cluster = context.services.get(Cluster)
        self._diagnostician = context.services.get(Diagnostician)
        self._services = self._cluster.watch(SERVICES, context.on_stop)

    async def reconcile(self, key: None, view: View, now: float) -> None:
        """Write an Event for each Service whose pods currently reject plain-text calls to their pod IPs."""
        if not any(has_mtls(view, mesh.name) for mesh in MESH.list(view)):
            return  # no call is refused, so the diagnosis is not worth its time
        problems = await self._diagnostician.now()
        for problem in problems.listed:
            if problem.code == "called-by-address":
                self._report(problem)

    def _report(self, problem: Diagnostic) -> None:
        # An inbound is named by its tag, if it has one.
        parse = ServiceKey.from_tag if parse_service_tag(problem.name) else ServiceKey.from_qualified_name
        called = parse(problem.mesh, problem.name)
        service = self._services.get(called.namespace, called.name)
        if service is None:
            return
        message = (
            f"its pods refuse calls to their addresses that arrive without mTLS ({problem.detail}); call the Service "
            'by its name, or annotate the caller with kuma.io/direct-access-services: "*"'
        )
        about = Meta(service.name, service.namespace, service.uid)
        self._cluster.events.emit(SERVICE, about, Event("CalledByAddress", message, topic=service.name))


CONTROLLER: Controller[None] = Controller(
    name="called-by-address",
    mode="zone",
    state=Reporter,
    resync=single_key,
    resync_s=WINDOW_S,
    reconcile=Reporter.reconcile,
)
