"""Limit the memory that one owner's resources may add to the proxies of other owners.

An owner is a Kubernetes namespace, or the API user responsible for a service or a mesh. A write is refused if it raises
its owner's estimated usage above the budget. A write that does not raise the usage always passes. Ports that a VM
adds to its service count from its owner's next write.

There is one budget in bytes, because separate limits for rings, routes and ports would multiply. A policy does not show
whether the caller's or the destination's owner wrote it, so a record lists the policies that were charged to a service.
Writing that record also serializes an owner's concurrent writes.
"""

import hashlib
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from functools import partial

import msgspec

from cp.auth.roles import Edit
from cp.http_errors import Problem
from cp.runtime.settings.schema import Config
from cp.runtime.settings.security_profile import is_strict
from cp.write.checks import ALL_GLOBAL_SECRETS, Allowed, is_allowed
from cp.write.enforcement.namespaces import is_of_tenant, namespace_owner
from cp.write.plan import Plan, RequestedUpdate
from mesh.confinement.conditions import Context
from mesh.confinement.costs import CLUSTER_BYTES, MIB, Cost, costs_of, estimate_bytes
from mesh.confinement.effects import LOAD, Owner
from mesh.confinement.uses import uses_of
from mesh.documents.json_form import plain
from mesh.kinds.policy_structs import TargetRef
from mesh.kinds.services.meshservice import MESH_SERVICE
from mesh.limits import FREE_PORTS
from mesh.policy.matching.destination import resolve
from mesh.policy.metadata import Meta
from mesh.policy.producers import in_own_namespace
from mesh.records import CHARGED_POLICIES
from mesh.records.values import ChargedPolicies
from mesh.registry import KINDS
from mesh.resource import Resource, ResourceKey, differs, reaches_other_namespaces
from mesh.resource_cache import cache_last_version
from mesh.view import View

type Usage = dict[tuple[ResourceKey, str], int]
"""The estimated proxy memory in bytes, by the resource and field that cause it."""

_CACHED_POLICIES = 2_000
_BALANCING = "MeshLoadBalancingStrategy"
_EXTERNAL = "MeshExternalService"


def charge(plan: Plan, update: RequestedUpdate, allowed: Allowed) -> None:
    """Check a put against its owner's memory budget. Call this before the put is added to the plan.

    Raises:
        Problem: The owner's budget would be exceeded (403).
    """
    resource = update.resource
    if update.operation.from_kubernetes:
        if needs_namespace_budget(resource, update.previous, plan.config):
            _refuse(namespace_refusal(plan.view, resource, plan.config))
    elif _is_producer(resource, allowed):
        _charge_services(plan, resource)
    elif resource.kind in (_BALANCING, _EXTERNAL) and not is_allowed(allowed, ALL_GLOBAL_SECRETS):
        owner = f'the mesh "{resource.mesh}"'
        _refuse(_refusal(plan.view, resource, partial(_egress_usage, resource.mesh), owner, plan.config))
        _record(plan, _record_suffix(resource.mesh, ""), ())


# --- namespaces --------------------------------------------------------------------------------


def needs_namespace_budget(resource: Resource, stored: Resource | None, config: Config) -> bool:
    """Return whether writing a resource from Kubernetes may raise the usage of a namespace that has a budget."""
    if MESH_SERVICE.owns(resource):
        may_grow = stored is None or len(resource.spec.ports) > len(stored.spec.ports)
    elif KINDS[resource.kind].is_policy and reaches_other_namespaces(resource.labels):
        may_grow = differs(stored, resource)
    else:
        return False
    is_trusted = Owner.TRUSTED_NAMESPACE in namespace_owner(resource.namespace, config)
    return may_grow and is_of_tenant(resource, config) and not is_trusted


def namespace_refusal(
    view: View, resource: Resource, config: Config, pending: Sequence[Resource] = ()
) -> str:
    """Return why a resource exceeds its namespace's memory budget or port limit, or "" if it fits.

    Args:
        pending: The namespace's other resources that have been admitted, but may not be in the view yet.
    """
    if reason := _ports_refusal(view, resource, config, pending):
        return reason
    if not _uses_memory_budget(resource):
        return ""
    view, _ = view.with_changes(
        view.index, [(other.key, other) for other in pending if _uses_memory_budget(other)]
    )

    def usage(state: View) -> Usage:
        return _usage(
            state.lookup("charged_to_namespace", resource.mesh, resource.zone, resource.namespace), state
        )

    return _refusal(view, resource, usage, f'the namespace "{resource.namespace}"', config)


def _uses_memory_budget(resource: Resource) -> bool:
    # A policy is charged for one port even if its service is absent. Each further port gets a copy of it.
    return not MESH_SERVICE.owns(resource) or len(resource.spec.ports) > 1


def _ports_refusal(view: View, service: Resource, config: Config, pending: Sequence[Resource]) -> str:
    """Return why a MeshService would exceed its namespace's limit of service ports, or "" if it would not.

    Each port is a cluster in other proxies. The limit applies only in the strict security profile.
    Ordinary ports are not charged to the budget, because 256 Services would use it up. Pods are not limited: a pod
    beyond a limit would run without a proxy, just when its service scales up.
    """
    if not MESH_SERVICE.owns(service) or not is_strict(config, view):
        return ""
    owner = (service.mesh, service.zone, service.namespace)
    total = sum(
        max(ports, 1) * view.count_listed("service_by_port_count", *owner, str(ports))
        for ports in range(FREE_PORTS + 1)
    )
    for written in (service, *pending):
        if MESH_SERVICE.owns(written) and written.mesh == service.mesh:
            total += _counted_ports(written) - _counted_ports(view.get(*written.key))
    limit = config.access.ports_per_namespace
    if total <= limit:
        return ""
    return (
        f'spec.ports: the namespace "{service.namespace}" would have {total} service ports, and its limit is {limit}; '
        "delete some services, or ask an administrator to raise access.portsPerNamespace"
    )


def _counted_ports(service: Resource | None) -> int:
    """Return how many of a service's ports count against its namespace's port limit.

    A service without ports counts as one, because it still has host names. Ports beyond FREE_PORTS are charged to the
    memory budget instead.
    """
    return 0 if service is None else min(len(service.spec.ports) or 1, FREE_PORTS)


# --- service owners and mesh owners --------------------------------------------------------------


def _is_producer(resource: Resource, allowed: Allowed) -> bool:
    """Return whether an API user writes a `to` policy as a service owner, who could not write it for all destinations.

    Such a policy configures the proxies of the service's callers, which belong to other owners.
    """
    if not KINDS[resource.kind].has_to or not resource.spec.to:
        return False
    all_calls = msgspec.structs.replace(resource.spec.to[0], target_ref=TargetRef(kind="Mesh"))
    widened = replace(resource, spec=msgspec.structs.replace(resource.spec, to=(all_calls,)))
    return not is_allowed(allowed, resource.key, Edit(None, widened))


def _charge_services(plan: Plan, policy: Resource) -> None:
    """Charge a service owner's policy to each service that it targets. Raises Problem (403) if it is refused."""
    for use in uses_of(policy.kind, plain(policy.spec), Context()):
        if use.effect is LOAD:
            _refuse(f"{use.reason}, or ask the mesh owner to write it")
    for service in sorted({cost.service for cost in _costs(policy)}):
        suffix = _record_suffix(policy.mesh, f"service {service}")
        charged = CHARGED_POLICIES.get(plan.view, suffix) or ChargedPolicies()
        keys = sorted({policy.key, *(key for key in charged.keys if plan.view.get(*key) is not None)})
        _refuse(_refusal(plan.view, policy, partial(_usage, keys), f'the service "{service}"', plan.config))
        _record(plan, suffix, keys)


def _record_suffix(mesh: str, owner: str) -> str:
    return f"{mesh}.{hashlib.sha256(owner.encode()).hexdigest()[:16]}"


def _record(plan: Plan, suffix: str, keys: Iterable[ResourceKey]) -> None:
    """Store an owner's list of charged policies, even if it is unchanged, so that its concurrent writes conflict."""
    plan.depend_on(CHARGED_POLICIES.key(suffix))
    plan.put(CHARGED_POLICIES.resource(ChargedPolicies(tuple(keys)), suffix))


def _egress_usage(mesh: str, view: View) -> Usage:
    """Return the memory that load-balancing hash tables for a mesh's external services take in a ZoneEgress.

    It is limited because a ZoneEgress serves all meshes.
    """
    usage: Usage = {}
    for policy in view.list(_BALANCING, mesh):
        for cost in _costs(policy):
            if cost.target["kind"] in ("Mesh", _EXTERNAL):
                is_named = cost.target["kind"] == _EXTERNAL and not cost.target.get("labels")
                usage[policy.key, cost.field] = cost.table_bytes * (
                    1 if is_named else view.count(_EXTERNAL, mesh)
                )
    return usage


# --- estimating --------------------------------------------------------------------------------


def _refuse(reason: str) -> None:
    if reason:
        raise Problem(403, "Budget Exceeded", reason)


def _refusal(
    view: View, resource: Resource, usage_in: Callable[[View], Usage], owner: str, config: Config
) -> str:
    """Return why writing a resource would exceed its owner's budget, or "" if it fits or does not raise the usage."""
    budget_mib = config.access.owner_budget_mib
    after, _ = view.with_changes(view.index, [(resource.key, resource)])
    usage = usage_in(after)
    total = sum(usage.values())
    if total <= budget_mib * MIB or total <= sum(usage_in(view).values()):
        return ""
    largest_first = sorted(usage, key=usage.__getitem__, reverse=True)
    own_fields = (field for key, field in largest_first if key == resource.key)
    field = next(own_fields, "spec.ports" if MESH_SERVICE.owns(resource) else "spec")
    largest, _ = largest_first[0]
    return (
        f"{field}: {owner} would add about {total / MIB:.1f} MiB to other owners' proxies, and its budget is "
        f'{budget_mib} MiB; reduce its resources, of which {largest.kind} "{largest.name}" has the largest entry, '
        "or ask an administrator to raise access.ownerBudgetMib"
    )


def _usage(keys: Iterable[ResourceKey], view: View) -> Usage:
    usage: Usage = {}
    costs: dict[tuple[ResourceKey, str], tuple[Cost, int]] = {}
    for resource in filter(None, (view.get(*key) for key in keys)):
        if MESH_SERVICE.owns(resource):
            usage[resource.key, "spec.ports"] = (len(resource.spec.ports) - FREE_PORTS) * CLUSTER_BYTES
            continue
        meta = Meta(*resource.key, resource.labels)
        for cost in _costs(resource):
            costs[resource.key, cost.field] = cost, _count_ports(view, meta, cost)
    return usage | dict(zip(costs, estimate_bytes(list(costs.values())), strict=True))


def _count_ports(view: View, policy: Meta, cost: Cost) -> int:
    """Return the number of service ports to which a policy's `to` entry applies. A missing target counts as one."""
    ports = 0
    for destination in resolve(view, policy, in_own_namespace(policy, cost.target)):
        service = view.get(*destination.meta.key)
        if service is not None and MESH_SERVICE.owns(service):
            ports += 1 if destination.section else len(service.spec.ports)
    return max(ports, 1)


def _costs(policy: Resource) -> tuple[Cost, ...]:
    # Only stored policies are cached, so that refused ones cannot fill the memory.
    return _cached_costs(policy) if policy.version else _counted_costs(policy)


def _counted_costs(policy: Resource) -> tuple[Cost, ...]:
    return tuple(costs_of(policy.kind, plain(policy.spec), policy.namespace))


_cached_costs = cache_last_version(_CACHED_POLICIES)(_counted_costs)
