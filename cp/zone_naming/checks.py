"""Find the reasons not to name a cluster, and the effects that its operator should know. There is no I/O."""

import contextlib
import re
from collections.abc import Iterator

import msgspec

from cp.rollouts.runs import unfinished_run
from cp.runtime.reconciliation.reconciler import Writes
from cp.runtime.settings.federation import is_federated, zone_name
from cp.runtime.settings.schema import Config
from cp.zone_naming.transaction import own_resources
from cp.zones.enrollment.meshes import describe
from mesh.admission.zone_naming import client_entries, for_both_names, translate_spec
from mesh.formats.go_templates import TemplateError
from mesh.hostnames import SELECTORS, hostnames
from mesh.proxies.identity import announced_ids
from mesh.proxies.types import TYPE_OF_KIND
from mesh.records import GUARD_PLAN
from mesh.registry import KINDS
from mesh.resource import UNNAMED_ZONE, ZONE
from mesh.view import View
from mesh.wording import some_of
from raftstore.limits import TXN_BYTES_MAX, TXN_WRITES_MAX
from raftstore.types import Put

# The zone as a certificate, the header x-kuma-tags and the server name of a MeshService have it.
_ZONE_IN_TEXT = re.compile(rf"{re.escape(ZONE)}[/=]{UNNAMED_ZONE}\b|sni\.msvc\.[^.]+\.{UNNAMED_ZONE}\.")


def cluster_blockers(config: Config, view: View) -> Iterator[str]:
    """Yield each reason why this cluster cannot get a name now, with its remedy."""
    if (present := zone_name(config, view)) != UNNAMED_ZONE:
        yield f"this cluster is already the zone {present!r}, and a name cannot be changed; use that name"
    elif config.on_kubernetes:
        yield "on Kubernetes, the zone's name comes from the chart; set controlPlane.zone"
    elif is_federated(config, view):
        yield f"Global knows this cluster as the zone {UNNAMED_ZONE!r}; run `raftmesh zone leave` first"
    # Both compare resources with the copies that they have made.
    for guard in GUARD_PLAN.suffixes(view):
        yield f"the guard {guard} is watching a change; wait until it has ended"
    for mesh in view.list("Mesh"):
        if unfinished_run(view, mesh.name):
            yield f"mesh {mesh.name!r} has an unfinished rollout; see `raftmesh mesh status -m {mesh.name}`"


def size_blockers(transaction: Writes) -> Iterator[str]:
    """Yield a message if the log would refuse the transaction. Proxies must never see only a part of it."""
    size = sum(len(write.value) for write in transaction.writes if isinstance(write, Put))
    if len(transaction.writes) >= TXN_WRITES_MAX or size >= TXN_BYTES_MAX:
        yield (
            f"{len(transaction.writes)} resources with {size} bytes would change at once, and the limits are "
            f"{TXN_WRITES_MAX} and {TXN_BYTES_MAX}; let this cluster join as the zone {UNNAMED_ZONE!r}, with "
            "`raftmesh zone join URL`"
        )


def traffic_blockers(before: View, after: View, name: str) -> Iterator[str]:
    """Yield each reason why requests would fail or be authorized differently in the named cluster of `after`."""
    for resource in own_resources(before):
        entries = client_entries(resource)
        # Clients and servers do not change at the same moment, so servers must treat both tags alike beforehand.
        for has, lacks in ((UNNAMED_ZONE, name), (name, UNNAMED_ZONE)):
            if for_both_names(entries, has, lacks) != entries:
                yield (
                    f"{describe(resource)}: `from` selects clients by {ZONE}: {has}; "
                    f"repeat each such entry directly after it, with {ZONE}: {lacks}"
                )
    if any(resource.zone == name and resource.origin == "global" for resource in before.unordered()):
        yield f"this cluster still has copies from another zone {name!r}; delete them, or choose another name"
    for lost, what, remedy in (
        (_spiffe_ids(before) - _spiffe_ids(after), "SPIFFE IDs", "spec.spiffeID of their MeshIdentity"),
        (_hostnames(before) - _hostnames(after), "host names", "the template of their HostnameGenerator"),
    ):
        if lost:
            yield (
                f"the {what} {some_of(sorted(lost))} would change; "
                f"replace the zone in {remedy} by the text {UNNAMED_ZONE}"
            )


def notices(view: View, name: str) -> Iterator[str]:
    """Yield a message for each resource that a user wrote and that mentions the old or the new name."""
    for resource in own_resources(view):
        if resource.kind in TYPE_OF_KIND or KINDS[resource.kind].read_only:
            continue
        if translate_spec(resource, UNNAMED_ZONE, name) != resource.spec:
            yield f"{describe(resource)}: the zone {UNNAMED_ZONE} is replaced by {name}; do so in your files, too"
        if translate_spec(resource, name, UNNAMED_ZONE) != resource.spec:
            yield f"{describe(resource)}: already refers to the zone {name}, which will be this one"


def text_blockers(view: View, name: str) -> Iterator[str]:
    """Yield a message for each policy that matches the old name in a text, such as Rego, but not the new one."""
    for resource in own_resources(view):
        if not KINDS[resource.kind].is_policy:
            continue
        text = msgspec.json.encode(resource.spec).decode()
        for old in sorted(set(_ZONE_IN_TEXT.findall(text))):
            new = name.join(old.rsplit(UNNAMED_ZONE, 1))
            if new not in text:
                yield f"{describe(resource)}: contains {old!r}; make it also match {new!r}"


def _spiffe_ids(view: View) -> set[str]:
    return {
        spiffe_id for proxy in view.list("Dataplane") for spiffe_id in announced_ids(view, proxy, proxy.zone)
    }


def _hostnames(view: View) -> set[str]:
    names: set[str] = set()
    for kind in SELECTORS:
        for service in view.list(kind):
            with contextlib.suppress(TemplateError):
                names.update(generated.hostname for generated in hostnames(view, service, on_global=False))
    return names
