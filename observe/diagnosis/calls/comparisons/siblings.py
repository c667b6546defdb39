"""Compare the instances and versions of a service with each other. Pure.

This needs no baseline, and the behavior of clients cancels out, because load balancing gives all the same mix.

The rest with which a suspect is compared leaves out all suspects, so that two bad instances do not excuse each other.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from mesh.analysis.diagnostic import Diagnostic
from mesh.kinds.proxies.pods import name_in_zone
from mesh.proxies.readiness import has_deregistered
from mesh.resource import Resource
from observe.diagnosis.calls.comparisons.displacement import (
    ANY_FALL,
    HALVED,
    SINGLE_CALL,
    Harm,
    Split,
    alpha_for,
    harm_by_share,
    has_ceased,
    splits_of,
)
from observe.diagnosis.calls.comparisons.flows import Measure, flow_of, inbound_flow, inbounds_of, sample_of
from observe.diagnosis.calls.evidence import (
    Evidence,
    ProbableCause,
    of_resources,
    per_destination,
    per_diagnosis,
)
from observe.traffic.comparison import (
    ALPHA,
    Proportion,
    Rate,
    Sample,
    compare_proportions,
    compare_rates,
    pool,
)
from observe.traffic.edges import Edge, Values
from observe.traffic.names import version_of

# An instance is avoided if it serves less than this part of what the busiest one serves.
_AVOIDED = 0.5
# An instance is not named if its share of failures is less than this part of the worst instance's.
_BACKGROUND = 0.3
# So few failures at an instance may be those of clients that leave.
_FEW = 2.5
# More instances add little evidence to a reference group, and each comparison adds them up again.
_REFERENCE_MAX = 20
# Failures name their instance, so there is no search among many. Outlier detection stops them after three.
_ALPHA_OF_NAMED = 0.05


class Instance(NamedTuple):
    """The calls that one inbound of one Dataplane has received in the window."""

    dataplane: Resource
    version: str
    values: Values
    sample: Sample


class Outliers(NamedTuple):
    """The instances that do worse than the others of their service, and the severity at the worst of them."""

    instances: Sequence[Instance] = ()
    harm: Harm = None

    def name_in(self, cause: ProbableCause) -> None:
        """Name these instances in a cause.

        Unless it lies in the configuration, restrict its suspected changes to them.
        """
        if not self.instances:
            return
        dataplanes = [instance.dataplane for instance in self.instances]
        cause.problem = replace(cause.problem, instances=tuple(sorted(map(name_in_zone, dataplanes))))
        if not cause.is_configured:
            cause.suspects = of_resources(*(dataplane.key for dataplane in dataplanes))


type Judge = Callable[[Sequence[Instance], Sequence[Instance], float], Harm]
"""Compares some instances with a reference group, at a significance level."""


@per_destination
def instances_of(evidence: Evidence, edge: Edge) -> Mapping[str, Instance]:
    """Return the instances of an edge's destination that have received calls, by their stored names."""
    instances = {}
    for (_, inbound), received in inbounds_of(evidence, edge).items():
        for name, own in received.instances.items():
            if dataplane := evidence.view.get("Dataplane", inbound.mesh, name):
                version = version_of(dataplane, inbound.port)
                instances[name] = Instance(dataplane, version, own, sample_of(evidence, own))
    return instances


def pooled(instances: Iterable[Instance]) -> Sample:
    """Return the sum of the calls of some instances."""
    return pool(instance.sample for instance in instances)


def find_outliers(
    instances: Iterable[Instance], share_of: Callable[[Instance], float], judge: Judge
) -> Outliers:
    """Compare the instances that have a symptom most often with the others: each by itself, and by version.

    Args:
        share_of: Returns how strongly an instance has the symptom, such as the share of its calls.
    """
    shares = [(share_of(instance), instance) for instance in instances]
    ordered = sorted(share for share, _ in shares) or [0.0]
    # The reference leaves out all that may be affected, so that bad instances do not excuse each other.
    midrange = (ordered[0] + ordered[-1]) / 2
    reference = [instance for share, instance in shares if share <= midrange][:_REFERENCE_MAX]
    groups = [[instance] for share, instance in shares if share > midrange]
    if not groups:
        return Outliers()
    # Instances that have too few calls each may have enough together: those without a success, and a version.
    if dead := [instance for (instance,) in groups if not instance.sample.successes]:
        groups.append(dead)
    versions: dict[str, list[Instance]] = defaultdict(list)
    for _, instance in shares:
        versions[instance.version].append(instance)
    healthy_versions = {instance.version for share, instance in shares if share <= midrange}
    groups += [group for version, group in versions.items() if version not in healthy_versions]

    outliers: dict[str, Instance] = {}
    worst: Harm = None
    for group in groups:
        if harm := judge(group, reference, ALPHA / (len(shares) - 1)):
            outliers |= {instance.dataplane.name: instance for instance in group}
            worst = "error" if worst == "error" else harm
    return Outliers(list(outliers.values()), worst)


@per_destination
def outliers_by(evidence: Evidence, edge: Edge, measure: Measure) -> Outliers:
    """Return the instances of an edge's destination at which a symptom has taken the place of successes."""

    def split(group: Sequence[Instance]) -> Split:
        bad = sum(measure(instance.values) * instance.sample.duration_s for instance in group)
        good = sum(instance.sample.successes for instance in group)
        return Split(bad, good, sum(instance.sample.calls for instance in group), evidence.window_s)

    def judge(group: Sequence[Instance], reference: Sequence[Instance], alpha: float) -> Harm:
        own, others = split(group), split(reference)
        _, usual = splits_of(inbound_flow(evidence, edge), measure)
        if has_ceased(own, others) and has_ceased(own, usual):
            return "error"
        # The others were selected for lacking the symptom, so only the baseline tells whether it is new.
        alpha = alpha if others.bad else alpha_for(usual, alpha)
        # With sticky sessions a crawler stays at one instance, which still serves its users.
        serves_as_many = own.good / len(group) > HALVED * others.good / len(reference)
        gets_more = own.proportion.trials / len(group) * HALVED > others.proportion.trials / len(reference)
        return None if serves_as_many and gets_more else harm_by_share(own, others, alpha)

    instances = instances_of(evidence, edge).values()
    return find_outliers(instances, lambda instance: split([instance]).proportion.share, judge)


def fails_alone(evidence: Evidence, edge: Edge, name: str, failed: float, *, is_known: bool = False) -> bool:
    """Return whether an instance fails most of its attempts, unlike its siblings or the baseline.

    Retries and outlier detection hide such an instance from the share of failed calls.

    Args:
        name: The stored name of its Dataplane.
        failed: The number of attempts at it that have failed in the window.
        is_known: Whether earlier calls have shown that the edge's failures are no accident.
    """
    instances = instances_of(evidence, edge)
    busiest = evidence.once(
        ("busiest", edge[1]),
        lambda: max(
            (instance.sample for instance in instances.values()), key=lambda s: s.successes, default=Sample()
        ),
    )
    served = instances[name].sample.successes if name in instances else 0.0
    if served > _AVOIDED * busiest.successes:
        return False
    key = "Dataplane", edge[1].mesh, name
    if evidence.view.get(*key) is None or not evidence.reports_reasons(key):
        return False  # its successes are unknown
    if is_known and not served and busiest.successes > SINGLE_CALL:
        # An ejected instance is tried so rarely that one window has too few failures for a test.
        return True
    received = instances[name].sample.calls if name in instances else 0.0
    own = Split(failed, served, max(failed + served, received), evidence.window_s)
    reference = Split(busiest.failures, busiest.successes, busiest.calls, evidence.window_s)
    before = flow_of(evidence, edge).before
    if has_ceased(own, Split(before.failures, before.successes, before.calls, before.duration_s)):
        return True
    return harm_by_share(own, reference, _ALPHA_OF_NAMED) == "error"


@per_destination
def starved_instances(evidence: Evidence, edge: Edge) -> list[Resource]:
    """Return the instances that receive next to no calls, while others of their version do.

    This locates failures without an address: retried TCP connections, and those in the load reports of gRPC.
    """
    instances = instances_of(evidence, edge)
    most: dict[str, float] = defaultdict(float)
    for instance in instances.values():
        most[instance.version] = max(most[instance.version], instance.sample.calls)
    starved = []
    service = evidence.service(edge[1])
    for dataplane in evidence.dataplanes(service):
        if service is not None and evidence.topology.proxies[dataplane.key].stands_by(service.held_role):
            continue
        insight = evidence.topology.sources[dataplane.key][1]
        if dataplane.key not in evidence.traffic.reporting or insight is None or has_deregistered(insight):
            continue  # it is starting or stopping
        calls = instances[dataplane.name].sample.calls if dataplane.name in instances else 0.0
        if any(_is_far_less(calls, most[version]) for version in _versions(dataplane)):
            starved.append(dataplane)
    return starved


def _is_far_less(calls: float, most: float) -> bool:
    """Return whether an instance has far fewer calls than the busiest one in the same time."""
    if calls + 0.5 < _BACKGROUND * most:
        return True
    is_fewer = compare_rates(Rate(calls, 1.0), Rate(most, 1.0), ANY_FALL, _ALPHA_OF_NAMED).is_worse
    return is_fewer and calls < _AVOIDED * most


def _versions(dataplane: Resource) -> set[str]:
    return {version_of(dataplane, inbound.port) for inbound in dataplane.spec.networking.inbound}


def bystanders(evidence: Evidence, edge: Edge, failed: Mapping[str, float]) -> set[str]:
    """Return the instances whose failures of one kind are negligible compared with those of the worst instance.

    Args:
        failed: The number of these failures at each instance.
    """
    instances = instances_of(evidence, edge)
    attempts = {
        name: Proportion(count, count + (instances[name].sample.successes if name in instances else 0.0))
        for name, count in failed.items()
    }
    worst = max(attempts.values(), key=lambda own: own.share)
    spared = set()
    for name, own in attempts.items():
        if own.share >= _BACKGROUND * worst.share:
            continue
        if (
            own.events < _FEW <= worst.events
            or compare_proportions(worst, own, alpha=_ALPHA_OF_NAMED).is_worse
        ):
            spared.add(name)
    return spared


def with_version(evidence: Evidence, problem: Diagnostic) -> Diagnostic:
    """Add the version to a problem's detail if it names all instances of one version, and others serve calls."""
    if not problem.instances or problem.type != "Service":
        return problem
    named = set(problem.instances)
    affected: set[str] = set()
    spared: set[str] = set()
    is_other_serving = False
    for service in evidence.services(problem.mesh, problem.service):
        for dataplane in evidence.dataplanes(service):
            versions = affected if name_in_zone(dataplane) in named else spared
            versions.update(_versions(dataplane))
            # A version on standby has no failures only because it has no calls.
            is_other_serving |= versions is spared and (dataplane.mesh, dataplane.name) in _serving(evidence)
    if len(affected) != 1 or "" in affected or not is_other_serving or affected & spared:
        return problem
    return with_detail(problem, f"only version {affected.pop()} is affected")


@per_diagnosis
def _serving(evidence: Evidence) -> set[tuple[str, str]]:
    """Return the mesh and the stored name of each Dataplane that has served a call in the window."""
    serving = set()
    for (source, _), values in evidence.traffic.inbounds():
        serving |= {
            (source.mesh, name) for name, own in values.instances.items() if own.rate > own.error_rate
        }
    return serving


def with_detail(problem: Diagnostic, detail: str) -> Diagnostic:
    """Return a problem with one more clause in its detail."""
    return replace(problem, detail="; ".join(filter(None, (problem.detail, detail))))
