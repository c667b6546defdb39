"""Workloads: one for each value of the label `kuma.io/workload` that Dataplanes carry."""

from __future__ import annotations

from cp.services.proxies import proxies_behind
from mesh.kinds.services.others import WorkloadProxies, WorkloadStatus
from mesh.resource import WORKLOAD
from xds.engine import Context, derivation
from xds.model.inputs.endpoints import Selector

MANAGER = "workload-generator"


@derivation
def wanted_workload(ctx: Context, mesh: str, name: str) -> WorkloadStatus | None:
    """Return the status of the Workload of a label's value; None if no Dataplane has this label."""
    if not ctx.lookup("by_label", "Dataplane", mesh, WORKLOAD, name):
        return None
    count = proxies_behind(ctx, mesh, Selector(labels=((WORKLOAD, name),))).counts
    return WorkloadStatus(dataplane_proxies=WorkloadProxies(**count._asdict()))
