"""`POST /transactions?dryRun=true`: what a transaction would change, without writing it.

The transaction is planned as for a write: the same checks, errors, labels and default policies. The response has
each resource with its changed fields, and each proxy with the Envoy resources that would change, and the calls
of the last days that would fail. Lists are limited; `…Total` has the full count.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from cp.api.context import Context
from cp.api.encoding.redaction import Redaction
from cp.api.resources.losses import losses
from cp.api.resources.plan_ids import Depth, changed_resources, identify
from cp.auth.requester import Requester
from cp.limits import DRY_RUN_PROXIES_MAX, DRY_RUN_RESOURCES_MAX
from cp.write.enforcement.reverting import opening_access
from cp.write.impact import Impact, ProxyChange, changes_of
from cp.write.operations import Operation, Result
from cp.write.planner import plan
from cp.write.review import Reviewer
from cp.write.writer import run_check
from mesh.documents.codec import to_document
from mesh.documents.field_diff import field_changes
from mesh.records import IDENTITY_ARRIVALS
from mesh.redaction import Hide
from mesh.resource import Resource, ResourceKey
from mesh.view import Change, View
from raftmesh_base.json_types import Json

ON_GLOBAL = "on Global, the configuration of proxies is unknown; their zones derive it"


@dataclass(frozen=True, slots=True)
class DryRun:
    """A parsed request to plan a transaction.

    Attributes:
        with_proxies: Whether to derive the configuration of all affected proxies.
        check_s: Without `with_proxies`, how many seconds to look for calls that would fail; None to skip that.
    """

    operations: Sequence[Operation]
    requester: Requester
    with_proxies: bool
    check_s: float | None

    @property
    def depth(self) -> Depth:
        """How far this dry run looks."""
        return "proxies" if self.with_proxies else "calls" if self.check_s else "resources"


async def dry_run(context: Context, view: View, asked: DryRun) -> Json:
    """Return the response with the changes that a transaction would make. Raises the Problem that writing it would."""
    requester = asked.requester
    write_plan = await run_check(
        lambda base: plan(base, asked.operations, context.config, allowed=requester.allowed), view
    )
    review, impact = await context.services.get(Reviewer).review_plan(
        requester.may_see_proxies, write_plan, asked.check_s, with_proxies=asked.with_proxies
    )
    body: Json = {
        "dryRun": True,
        "index": view.index,
        "results": list(
            _results(
                requester,
                Redaction(requester, context.config, context.live),
                view,
                review.results,
                changes_of(write_plan),
            )
        ),
    }
    if lost := list(losses(requester, write_plan)):
        body["losses"] = lost
    if unidentified := [
        {"mesh": proxy.mesh, "name": proxy.name, "plainText": gap.is_plain, "reason": gap.reason}
        for proxy, gap, _ in write_plan.unidentified
        if requester.may_see(proxy.key)
    ]:
        body |= {
            "withoutIdentity": unidentified[:DRY_RUN_PROXIES_MAX],
            "withoutIdentityTotal": len(unidentified),
        }
    if impact is not None:
        body |= _impact(requester, impact)
    elif asked.with_proxies:
        body |= {"proxies": [], "proxiesTotal": 0}
        body |= {"proxiesReason": ON_GLOBAL} if context.config.mode == "global" else {}
    if impact is not None or review.concerns_calls:
        body |= review.calls_document()
    guarded = changed_resources([result for result in body["results"] if "implied" not in result])
    if opening := opening_access(write_plan.reader, view, guarded):
        body["undoOpensAccess"] = opening
    body["id"] = str(identify(write_plan, asked.depth, body, review, impact))
    return body


def _results(
    requester: Requester, redaction: Redaction, view: View, results: list[Result], changes: list[Change]
) -> Iterable[Json]:
    """Yield the dry-run result of each operation, then of implied writes (default policies, cascading deletes)."""
    after = dict(changes)
    asked = dict.fromkeys(result.key for result in results)
    warned = {result.key: result.warnings for result in results}
    for key in dict.fromkeys([*asked, *(key for key in after if not IDENTITY_ARRIVALS.matches(key))]):
        old, new = view.get(*key), after[key]
        item = _result(
            key, old, new, warned.get(key, ()), hide=redaction.of_change(old, new), implied=key not in asked
        )
        if requester.may_see(key):
            yield item
        elif key in asked:  # the right to write without that to read: the outcome, without the content
            yield item | {"changes": []}


def _result(
    key: ResourceKey,
    old: Resource | None,
    new: Resource | None,
    warnings: tuple[str, ...],
    *,
    hide: Hide,
    implied: bool,
) -> Json:
    before = to_document(old) if old else None
    changes = field_changes(before, to_document(new) if new else None, hide)
    kept = "updated" if changes else "unchanged"
    body: Json = {
        "type": key.kind,
        "mesh": key.mesh,
        "name": key.name,
        "outcome": "deleted" if new is None else "created" if old is None else kept,
        "changes": [change.document() for change in changes],
    }
    if implied:
        body["implied"] = True
    if warnings:
        body["warnings"] = list(warnings)
    return body


def _impact(requester: Requester, impact: Impact) -> Json:
    proxies = [change for change in impact.proxies if requester.in_scope(change.key)]
    return {
        "proxies": [_proxy(proxy) for proxy in proxies[:DRY_RUN_PROXIES_MAX]],
        "proxiesTotal": len(proxies),
    }


def _proxy(change: ProxyChange) -> Json:
    return {
        "type": change.key.kind,
        "mesh": change.key.mesh,
        "name": change.key.name,
        "op": change.op,
        "resources": [
            {"type": resource.type_url, "name": resource.name, "op": resource.op}
            for resource in change.resources[:DRY_RUN_RESOURCES_MAX]
        ],
        "resourcesTotal": len(change.resources),
    }
