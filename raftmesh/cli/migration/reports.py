"""The flags of `migrate`, and what it prints: the plan, the settings of the source, and the report."""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

import msgspec

from mesh.analysis.analyzers.service_ports import is_about_service
from mesh.analysis.status.pending_precedence import pending_policies
from mesh.documents.codec import decode
from mesh.documents.field_diff import of_document
from mesh.kinds.removed import REMOVED
from mesh.policy.initial import initial_kinds
from mesh.resource import ResourceKey
from mesh.view import View
from raftmesh.cli.errors import CommandError
from raftmesh.cli.migration.kept_settings import kept_settings, what_they_allow
from raftmesh.cli.migration.kuma import COMPUTED, Inventory
from raftmesh.cli.migration.legacy.mesh import TRANSLATED_FROM, format_names, is_translation
from raftmesh.cli.migration.selection import Action, Item, Migration, Outcome, key_of
from raftmesh.cli.names import qualified_name
from raftmesh.cli.output import confirm_write, pluralize, render
from raftmesh.cli.parameters import FILE, PATH, flag
from raftmesh.cli.resources.export import USER_KEYS
from raftmesh.cli.tables import table
from raftmesh.client.client import Client

INCOMPLETE = 3  # the exit status if something could not be copied
BREAKING_FLAG = "--allow-breaking-changes"
_EFFECTS = {"unused": "no effect in Kuma, not translated", "differs": "differs", "breaks": "breaking change"}


@dataclass(frozen=True)
class MigrateFlags:
    """The flags of `raftmesh migrate kuma`."""

    addresses: Sequence[str] = flag(
        "--address",
        multiple=True,
        required=True,
        metavar="URL",
        help="the URL of the source's API, e.g. http://kuma:5681",
    )
    token: str = flag(
        "--token", default="", help="a user token for the source; secrets need an administrator's"
    )
    ca_cert_file: str = flag(
        "--ca-cert-file", type=FILE, default="", help="the CA that verifies the source's certificate"
    )
    skip_verify: bool = flag("--skip-verify", is_flag=True, help="do not verify the source's certificate")
    settings: Path | None = flag(
        "--settings",
        type=PATH,
        metavar="FILE",
        help="save the source's settings for `raftmesh cp run --config FILE`; with --in-place, as Helm values",
    )
    in_place: bool = flag(
        "--in-place",
        is_flag=True,
        help="replace the control plane of a zone on Kubernetes, step by step; begin with --settings",
    )
    take_over: bool = flag(
        "--global",
        is_flag=True,
        help="take over a global control plane and its zones, or a zone that runs alone",
    )
    manifests: Sequence[str] = flag(
        "--manifests",
        type=FILE,
        multiple=True,
        metavar="FILE|DIR",
        help="with --global: "
        "the output of kubectl get -o yaml, for resources that Kuma's API denies on Kubernetes",
    )
    translate: bool = flag(
        "--translate",
        is_flag=True,
        help="with --global: also write the translations of legacy policies; they take effect in all zones",
    )
    follow: bool = flag(
        "--follow",
        is_flag=True,
        help="with --global: continue to copy what the remaining zones change, until all have moved",
    )
    back: bool = flag(
        "--back",
        is_flag=True,
        help="with --global: copy the changes made here back to the source, so that zones can return to it",
    )
    output_dir: Path | None = flag(
        "--output-dir",
        type=PATH,
        metavar="DIR",
        help="with --back to a Kuma on Kubernetes: a new directory for the changes, as manifests for kubectl",
    )
    allow_breaking_changes: bool = flag(
        BREAKING_FLAG,
        is_flag=True,
        help="write even if the translated legacy policies would handle some requests differently",
    )
    verbose: bool = flag("--verbose", is_flag=True, help="list every resource, unchanged ones included")
    yes: bool = flag("--yes", is_flag=True, help="do not ask for confirmation")
    reason: str = flag("--reason", default="", help="the reason for the change; recorded in the history")


class Result(NamedTuple):
    """The exit status of a migration, and its plan for `-o json`: one entry for each resource."""

    status: int
    plan: Sequence[dict[str, str]]


def plan_entry(action: str, key: ResourceKey, reason: str = "") -> dict[str, str]:
    """Return an entry of `Result.plan`."""
    return {"action": action, "type": key.kind, "mesh": key.mesh, "name": key.name, "reason": reason}


def result_of(status: int, migration: Migration, deletions: Sequence[ResourceKey] = ()) -> Result:
    """Return the result of a migration to this control plane."""
    entries = [plan_entry("delete", key, "a default that the source does not have") for key in deletions]
    entries += [plan_entry(item.action, item.key, item.reason) for item in migration.items]
    return Result(status, entries)


def settings_of(target: Client, inventory: Inventory) -> dict[str, Any]:
    """Return the target's settings.

    Raises:
        CommandError: The target is not raftmesh, or its mode differs from the source's. Resources have different
            origins, zones and write permissions in a zone than on Global.
    """
    index = target.call("GET", "/").body
    if not isinstance(index, dict) or "raftmesh" not in index:
        raise CommandError("--cp-address: the target is not a raftmesh control plane")
    response = target.call("GET", "/config").body
    config = response if isinstance(response, dict) else {}
    mode = config.get("mode", "zone")
    if mode != inventory.mode:
        raise CommandError(
            f"--address: the source is a {inventory.mode} control plane, this is a {mode} one; "
            "both must have the same mode"
            + ("; add --global to connect a zone that runs alone to this Global" if mode == "global" else "")
        )
    return config


def settings_lines(inventory: Inventory, present: dict[str, Any], file: Path | None) -> Iterator[str]:
    """Yield lines about the source's settings that the target is missing, and the access that they grant.

    Args:
        file: If given, save the source's settings there instead of listing them.

    Raises:
        CommandError: The file exists or cannot be written, or the settings for it are unknown.
    """
    kept = kept_settings(inventory.config, inventory.version)
    if not inventory.config:
        unknown = "the source does not show its settings; use the --token of an administrator"
        if file is not None:
            raise CommandError(f"--settings: {unknown}")
        yield unknown
    if file is not None:
        save_settings(kept, file)
        yield f"settings of the source saved in {file}; copy the certificates that it names, which proxies trust"
    elif missing := _missing_settings(kept, present):
        yield "this control plane lacks these settings of the source (--settings FILE saves them):"
        yield from (f"    {line}" for line in render(missing, "yaml").splitlines())
    else:
        return
    yield f"with these settings, {what_they_allow(kept)}"
    yield (
        "to require tokens, omit apiServer.authn.openToNetwork and localhostIsAdmin; "
        "see `raftmesh docs security/tokens`"
    )


def save_settings(tree: dict[str, Any], file: Path) -> None:
    """Write the file of --settings. Raises CommandError if it exists, or cannot be written."""
    try:
        with open(file, "x") as opened:
            opened.write(render(tree, "yaml"))
    except OSError as error:
        raise CommandError(f"--settings {file}: cannot write: {error.strerror}") from None


def _missing_settings(kept: dict[str, Any], present: dict[str, Any]) -> dict[str, Any]:
    """The part of `kept` that differs from the present settings. Both are trees."""
    missing = {}
    for name, value in kept.items():
        if isinstance(value, dict):
            value = _missing_settings(value, present.get(name) or {})
        if value not in ({}, present.get(name)):
            missing[name] = value
    return missing


# --- the plan ---------------------------------------------------------------------------


def plan_lines(inventory: Inventory, migration: Migration, *, verbose: bool) -> Iterator[str]:
    """Yield the plan as text: the counts, the changes, and the resources that are not copied, with reasons."""
    yield from _counts(migration)
    for item in migration.of("update"):
        yield f"update {qualified_name(*item.key)}"
        yield from (f"    {of_document(msgspec.to_builtins(change))}" for change in item.changes)
    for item in migration.of("create", "keep") if verbose else ():
        yield f"{item.action} {qualified_name(*item.key)}"
    if inventory.mode == "global" and not inventory.is_taken_over:
        yield "the zones of the source cannot move here after this; add --global to take them over"
    yield from _left(inventory, migration)
    for key in migration.replaced:
        yield f"delete {qualified_name(*key)}: the target's default, which gives way to the copied mesh"
    if migration.only_here:
        yield (
            "only in the target, kept and in force: "
            f"{format_names([qualified_name(*key) for key in migration.only_here])}"
        )
    if any(item.key.name.startswith(USER_KEYS) for item in migration.of("create", "update")):
        yield "the signing keys of user tokens are written last; they may invalidate this cluster's user tokens"


def _counts(migration: Migration) -> Iterator[str]:
    actions: tuple[Action, ...] = ("create", "update", "keep", "skip", "refuse")
    counted = Counter((item.key.kind, item.action) for item in migration.items)
    kinds = sorted({kind for kind, _ in counted})
    rows = [[kind, *(str(counted[kind, action]) for action in actions)] for kind in kinds]
    yield from table(["KIND", *(action.upper() for action in actions)], rows).splitlines()


def _beginning_to_count(migration: Migration) -> list[str]:
    """Return the source's own policies that lose to an initial one there. Translations leave such fields out."""
    kinds = ("Mesh", *initial_kinds())
    items = (item for item in migration.of("create", "update", "keep") if item.key.kind in kinds)
    resources = (decode(item.operation.resource) for item in items if item.operation)
    # A view without a cluster version ranks policies as Kuma does.
    return pending_policies(View.of(each for each in resources if TRANSLATED_FROM not in each.labels))


def _left(inventory: Inventory, migration: Migration) -> Iterator[str]:
    for kind, count in sorted(inventory.translated.items()):
        yield f"translated: {count} {kind} into {REMOVED[kind].instead}"
    for effect, heading in _EFFECTS.items():
        yield from (
            f"{heading}: {difference.subject}: {difference.text}"
            for difference in inventory.differences
            if difference.effect == effect
        )
    for policy in _beginning_to_count(migration) if inventory.is_kuma else ():
        yield f"differs: {policy}: in Kuma, an initial policy overrides it; here, it counts"
    for item in migration.of("create", "update", "keep"):
        yield from (
            f"warning: {qualified_name(*item.key)}: {text}"
            for text in item.warnings
            if is_about_service(text)
        )
    for reason, items in _by_reason(migration.of("skip")):
        yield f"not copied: {format_names([qualified_name(*item.key) for item in items])}: {reason}"
    for item in migration.of("refuse"):
        yield f"cannot be copied: {qualified_name(*item.key)}: {item.reason}"
    for kind, (count, reason) in sorted(inventory.left.items()):
        if count:
            yield f"{'not copied' if reason == COMPUTED else 'cannot be copied'}: {count} {kind}: {reason}"
    for kind, reason in sorted(inventory.denied.items()):
        yield f"cannot be copied: {kind}: {reason}"


def _by_reason(items: Iterable[Item]) -> Iterator[tuple[str, list[Item]]]:
    reasons: dict[str, list[Item]] = {}
    for item in items:
        reasons.setdefault(item.reason, []).append(item)
    yield from reasons.items()


def breaking_changes(inventory: Inventory, migration: Migration) -> int:
    """Return how many differences would make requests fail or escape a policy, including refused translations."""
    translations = {key_of(document) for document in inventory.documents if is_translation(document)}
    refused = sum(item.key in translations for item in migration.of("refuse"))
    return refused + sum(difference.effect == "breaks" for difference in inventory.differences)


def may_write(flags: MigrateFlags, inventory: Inventory, migration: Migration) -> bool:
    """Return whether the operator confirms the plan. Raises CommandError for --yes alone if it has breaking changes."""
    if (count := breaking_changes(inventory, migration)) and not flags.allow_breaking_changes:
        text = f"the plan has {count} breaking changes; resolve them at the source, or accept them with {BREAKING_FLAG}"
        if flags.yes:
            raise CommandError(f"nothing was written: {text}")
        print(f"nothing was written: {text}")
        return False
    return confirm_write(flags.yes)


def is_incomplete(inventory: Inventory, migration: Migration) -> bool:
    """Return whether something that belongs to this control plane could not be copied."""
    left = any(count and reason != COMPUTED for count, reason in inventory.left.values())
    return bool(migration.of("refuse") or inventory.denied or left or breaking_changes(inventory, migration))


# --- the report ---------------------------------------------------------------------------


def report_lines(inventory: Inventory, migration: Migration, outcome: Outcome) -> Iterator[str]:
    """Yield what was done, and what remains to be done by hand."""
    kept, skipped = len(migration.of("keep")), len(migration.of("skip"))
    yield f"report: {outcome.written} written in {pluralize(outcome.transactions, 'transaction')}, {kept} unchanged"
    yield f"{skipped} not copied, {len(migration.of('refuse'))} could not be copied"
    if inventory.denied:
        kinds = ", ".join(sorted(inventory.denied))
        yield f"missing: the source does not show {kinds}; repeat the command with an administrator's token"
    for count, reason in outcome.failed:
        yield f"failed: a transaction of {pluralize(count, 'resource')}: {reason}"
    if outcome.differing:
        yield f"differing: {pluralize(outcome.differing, 'resource')} changed by another client after the write"
    elif not outcome.failed and not is_incomplete(inventory, migration):
        yield "verified: everything that was written is identical to the source"
    if is_incomplete(inventory, migration):
        yield "see the plan above for what could not be copied"
