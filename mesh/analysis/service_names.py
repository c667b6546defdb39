"""Finds the service that a user means by a name, such as that of a Deployment. Pure."""

from collections.abc import Iterable, Sequence

from mesh.kinds.proxies.pods import OWNER, readable_name
from mesh.resource import K8S_NAMESPACE
from raftmesh_api.topology import ProxyState, ServiceSummary


def find_service(
    name: str, services: Sequence[ServiceSummary], proxies: Iterable[ProxyState]
) -> tuple[str, set[str]]:
    """Return the name under which a service is listed. An unknown or ambiguous name is returned unchanged.

    Args:
        name: A service or a Deployment, with or without its namespace. A service takes precedence.

    Returns:
        That name, and for a Deployment the names of its Dataplanes, which may be only some of the service's.
    """
    if not name or any(service.name == name for service in services):
        return name, set()
    if named := [service for service in services if name in _spellings(service)]:
        # In a mesh without MeshServices, each port of a Service is a service.
        is_clear = len({readable_name(service.name) for service in named}) == 1
        return (named[0].name if is_clear else name), set()
    owned = [proxy for proxy in proxies if is_owned_by(proxy, name)]
    namespaces = {tag for proxy in owned for tag in proxy.tags if tag.startswith(f"{K8S_NAMESPACE}=")}
    if len(namespaces) != 1:
        return name, set()
    first = owned[0]
    containing = [
        service for service in services if service.mesh == first.mesh and first.name in service.proxies
    ]
    # The pods have the name of their first Service in other outputs.
    containing.sort(key=lambda service: readable_name(service.name) != readable_name(first.caller))
    return (containing[0].name, {proxy.name for proxy in owned}) if containing else (name, set())


def is_owned_by(proxy: ProxyState, name: str) -> bool:
    """Return whether a proxy is a pod of the Deployment, or other controller, called NAME or NAME.NAMESPACE."""
    owner, _, namespace = name.rpartition(".")
    is_qualified = f"{OWNER}={owner}" in proxy.tags and f"{K8S_NAMESPACE}={namespace}" in proxy.tags
    return is_qualified or f"{OWNER}={name}" in proxy.tags


def _spellings(service: ServiceSummary) -> tuple[str, ...]:
    """Return the name of a service with and without its namespace."""
    qualified = readable_name(service.name)
    has_namespace = service.namespace or qualified != service.name
    return (qualified, qualified.rpartition(".")[0]) if has_namespace else (qualified,)
