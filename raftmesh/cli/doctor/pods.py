"""Why pods on Kubernetes have no sidecar."""

from mesh.wording import some_of
from raftmesh.cli.doctor import proxies
from raftmesh.cli.doctor.results import CheckResult
from raftmesh.cli.errors import CommandError
from raftmesh.client.client import Client
from raftmesh_api.inspection import GET_POD_SIDECAR, LIST_PODS_WITHOUT_SIDECAR, PodSidecar

NAMES_SHOWN_MAX = 3


def of_pod(client: Client, text: str) -> list[CheckResult]:
    """Return why the pod `NAME.NAMESPACE` has no sidecar, or the checks of its proxy. Raises CommandError."""
    name, _, namespace = text.rpartition(".")
    if not name or not namespace:
        raise CommandError("NAME: must be POD.NAMESPACE, as in `raftmesh doctor pod web-0.shop`")
    pod = client.request(GET_POD_SIDECAR, namespace=namespace, name=name)
    if pod.state != "injected":
        return [CheckResult(text, "sidecar", "warning" if pod.state == "excluded" else "error", pod.message)]
    has_one = CheckResult(text, "sidecar", "ok", "the pod has a sidecar")
    return [has_one, *proxies.of_proxy(client, "Dataplane", pod.mesh, text)]


def of_cluster(client: Client, mesh: str) -> list[CheckResult]:
    """Report the pods without a sidecar, in one row per namespace and reason. A failed request becomes a row, too.

    Args:
        mesh: The mesh to check, or "" for all.
    """
    try:
        response = client.request(LIST_PODS_WITHOUT_SIDECAR)
    except CommandError as error:
        return [CheckResult("pods", "sidecars", "unknown", str(error))]
    groups: dict[tuple[str, str], list[PodSidecar]] = {}
    for pod in response.items:
        if mesh in ("", pod.mesh):
            groups.setdefault((pod.namespace, pod.message), []).append(pod)
    rows = [
        CheckResult(
            f"namespace {namespace}",
            "sidecars",
            "error" if pods[0].state == "blocked" else "warning",
            f"{some_of([pod.name for pod in pods], NAMES_SHOWN_MAX)}: {message}",
        )
        for (namespace, message), pods in groups.items()
    ]
    rows += (
        CheckResult(f"namespace {refusal.name}", "sidecars", "warning", refusal.message)
        for refusal in response.refusing
        if mesh in ("", refusal.mesh)
    )
    if more := response.total - len(response.items):
        rows.append(
            CheckResult("pods", "sidecars", "warning", f"{more} more are not shown; fix the others first")
        )
    return rows
