"""Finds the resource that makes a mesh block or fail, by experiment: it does with that resource, and does not without.

The resources are put in order, and bisected for the first one whose addition fails the trial. What is needed for
anything to be derived comes first, policies come last, and otherwise the newer one comes later. So an old policy is not
excused by the new proxy that it happens to select. Nobody is blamed for what no trial reproduces.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import NamedTuple

from cp.isolation.limits import UNSUSPECTED_INBOUNDS_MAX
from cp.isolation.sandbox import Failed, Question
from mesh.documents.codec import decode
from mesh.kinds.mesh import MESH
from mesh.proxies.types import TYPE_OF_KIND
from mesh.quarantine.substitutes import failure_of, replacements, substitutes, with_first_ports
from mesh.records.values import Failure
from mesh.registry import KINDS
from mesh.resource import SERVICE_TAG, Resource, ResourceKey
from mesh.view import View
from xds.config_source import NodeInfo
from xds.envoy.proxies.plan_queries import key_of, plan_of
from xds.model.inputs.client import Client

Trial = Callable[[Question, Callable[[], View]], Awaitable[Failed | None]]


class Culprit(NamedTuple):
    """question: has the one subject that fails because of the resource."""

    resource: Resource
    error: str
    question: Question


async def find_culprit(trial: Trial, question: Question, view: View) -> Culprit | None:
    """The resource that makes a trial fail; None if it passes, or if no resource is the cause. Raises Inconclusive."""
    failed = await trial(question, lambda: view)
    if failed is None:
        return None
    node = question.subjects[failed.subject]
    question = question._replace(subjects=(node,))
    proxy = None if node is None else view.get(*_key_of(node))
    suspects = sorted(filter(_is_suspect, view.unordered()), key=partial(_rank, question.mesh, proxy))
    passing, failing = 0, len(suspects)
    middle = failing - 1  # mostly it is the newest policy
    while failing - passing > 1:
        if await trial(question, partial(_without, view, suspects[middle:])):
            failing = middle
        else:
            passing = middle
        middle = (passing + failing) // 2
    # Once more, so that a failure that comes and goes blames nobody.
    confirmed = await trial(question, partial(_without, view, suspects[failing:])) if suspects else None
    if confirmed is None or (not passing and await trial(question, partial(_without, view, suspects))):
        return None
    culprit = suspects[passing]
    if node is not None and proxy is not None and proxy.kind == "Dataplane":
        culprit = await _proxy_or_other(trial, question, _without(view, suspects[failing:]), proxy, culprit)
    return Culprit(culprit, confirmed.error, question)


async def _proxy_or_other(
    trial: Trial, question: Question, view: View, proxy: Resource, culprit: Resource
) -> Resource:
    """Decide between a proxy and what it fails with. A proxy must not get a policy of its whole mesh set aside."""
    plain = question._replace(subjects=(NodeInfo(f"{proxy.mesh}.{proxy.name}"),))
    if culprit is proxy:  # it is the first that makes anything of the Mesh be derived
        bare = _bare(proxy)
        plain = question._replace(subjects=(NodeInfo(f"{bare.mesh}.{bare.name}"),))
        mesh = MESH.get(view, "", proxy.mesh)
        fails = await trial(plain, lambda: view.with_changes(0, [(proxy.key, None), (bare.key, bare)])[0])
        return mesh if fails and mesh is not None else proxy
    ordinary = with_first_ports(proxy)
    if ordinary == proxy:
        return culprit
    ports = len(proxy.spec.networking.inbound) + len(proxy.spec.networking.listeners)
    if culprit.version > proxy.version and ports <= UNSUSPECTED_INBOUNDS_MAX:
        return culprit
    fails = await trial(question, lambda: view.with_changes(0, [(proxy.key, ordinary)])[0])
    return culprit if fails else proxy


async def choose_substitute(
    trial: Trial, culprit: Culprit, view: View, earlier: Sequence[Resource]
) -> Failure:
    """Return the failure that sets a culprit aside, with the best substitute that passes; else with the last one."""
    failures = [
        failure_of(culprit.resource, culprit.error, each) for each in substitutes(culprit.resource, earlier)
    ]
    # Later resources may be culprits as well, and must not count against the substitute.
    node = culprit.question.subjects[0]
    rank = partial(_rank, culprit.question.mesh, None if node is None else view.get(*_key_of(node)))
    if len(failures) > 1 and await trial(culprit.question, partial(_without, view, [culprit.resource])):
        own = rank(culprit.resource)
        view = _without(view, [each for each in filter(_is_suspect, view.unordered()) if rank(each) > own])
    for failure in failures[:-1]:
        if not await trial(culprit.question, partial(_with_substitute, view, failure)):
            return failure
    return failures[-1]


def _key_of(node: NodeInfo) -> ResourceKey:
    mesh, _, name = node.id.partition(".")
    return ResourceKey(*key_of(plan_of(node)(mesh, name, Client())))


def _is_suspect(resource: Resource) -> bool:
    """Whether somebody can change or delete it."""
    kind = KINDS[resource.kind]
    return bool(kind.path) and not kind.read_only


def _rank(mesh: str, proxy: Resource | None, resource: Resource) -> tuple[int, int, ResourceKey]:
    if resource.kind in ("Mesh", "Secret", "GlobalSecret"):
        group = 0
    elif resource.kind in TYPE_OF_KIND or (mesh and resource.mesh not in ("", mesh)):
        group = 1 if resource is proxy else 2
    else:
        group = 4 if KINDS[resource.kind].is_policy else 3
    return group, resource.version, resource.key


def _without(view: View, resources: Sequence[Resource]) -> View:
    return view.with_changes(view.index, [(each.key, None) for each in resources])[0]


def _with_substitute(view: View, failure: Failure) -> View:
    return view.with_changes(view.index, replacements(view, [failure]).items())[0]


def _bare(proxy: Resource) -> Resource:
    """A Dataplane of the same mesh that has nothing of this one."""
    networking = {"address": "192.0.2.1", "inbound": [{"port": 80, "tags": {SERVICE_TAG: "trial"}}]}
    return decode({"type": "Dataplane", "mesh": proxy.mesh, "name": "trial", "networking": networking})
