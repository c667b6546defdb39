"""Analyzers of a single document: validity, deprecations, regular expressions and access roles."""

from collections.abc import Iterator

from mesh.admission import kuma_versions, validation
from mesh.admission.removed_forms import find_removed_forms
from mesh.analysis.context import AnalysisContext
from mesh.analysis.diagnostic import Diagnostic, about
from mesh.analysis.registry import Category, Needs, analyzer, verbatim
from mesh.kinds.base import no_warnings, required
from mesh.kinds.security.accessrole import AccessRole
from mesh.kinds.traffic import meshglobalratelimit
from mesh.policy.initial import is_default_policy
from mesh.redaction import Hide, redact_resource
from mesh.registry import KINDS, policies_with
from mesh.resource import Resource

ERRORS_NAMED_MAX = 3
_WRITTEN_KINDS = [
    name for name, kind in KINDS.items() if kind.path and not kind.read_only and name != "Dataplane"
]
_KINDS_WITH_PATTERNS = policies_with(lambda kind: kind.pattern_warnings is not no_warnings)


@analyzer("deprecated", inputs=KINDS, needs=Needs.DOCUMENT, category=Category.NOTICE, wording=verbatim)
def check_deprecations(resource: Resource, context: AnalysisContext) -> Iterator[Diagnostic]:
    """Report deprecated fields and values with Kuma's messages, and other warnings specific to the resource kind."""
    # The initial policies of a 2.14 mesh have `from`, which their user has not chosen.
    is_initial = is_default_policy(resource.kind, resource.mesh, resource.name)
    for warning in validation.warnings(resource):
        if not (is_initial and warning.startswith("'from' field is deprecated")):
            yield about(resource, "deprecated", "uses a discouraged form", warning)


@analyzer("deprecated", inputs=KINDS, needs=Needs.DOCUMENT, category=Category.NOTICE, wording=verbatim)
def check_removed_forms(resource: Resource, context: AnalysisContext) -> Iterator[Diagnostic]:
    """Report fields and values that Kuma 3.0 has removed, in a mesh that is compatible with that version."""
    if kuma_versions.kuma_version_of(resource, context.view, context.control_plane.compatibility) != "3.0":
        return
    # The stored resource also has fields that the control plane has added.
    for path, reason in find_removed_forms(required(context.write).sent[resource.key].decoded):
        yield about(
            resource, "deprecated", "uses a removed form", f"{path}: {reason}; it stays in effect here"
        )


@analyzer("invalid-resource", inputs=_WRITTEN_KINDS, needs=Needs.DOCUMENT)
def check_validity(resource: Resource, context: AnalysisContext) -> Iterator[Diagnostic]:
    """Report a stored resource that this release would not accept."""
    if context.write is not None and resource.key in context.write.sent:
        return  # it has just been validated
    if errors := validation.stored_errors(resource):
        # Everybody who may list problems sees this, and a reason may quote the value.
        is_public = not KINDS[resource.kind].admin_only and redact_resource(resource, Hide.ALL) == resource
        texts = [f"{error.field}: {error.reason}" if is_public else error.field for error in errors]
        yield about(
            resource, "invalid-resource", "is not valid in this release", "; ".join(texts[:ERRORS_NAMED_MAX])
        )


# Dataplanes are many, and only in this scope are their results kept until they change.
@analyzer("invalid-resource", inputs=["Dataplane"], needs=Needs.RELATED)
def check_dataplane_validity(dataplane: Resource, context: AnalysisContext) -> Iterator[Diagnostic]:
    """Report a stored Dataplane that this release would not accept."""
    return check_validity(dataplane, context)


@analyzer("invalid-regex", inputs=_KINDS_WITH_PATTERNS, needs=Needs.DOCUMENT, wording=verbatim)
def check_patterns(policy: Resource, context: AnalysisContext) -> Iterator[Diagnostic]:
    """Report the regular expressions and rewrites that Envoy cannot compile."""
    for warning in KINDS[policy.kind].pattern_warnings(policy):
        yield about(policy, "invalid-regex", "has a pattern that Envoy cannot use", warning)


@analyzer(
    "rate-limits-outdated",
    inputs=["MeshGlobalRateLimit"],
    needs=Needs.VIEW,
    category=Category.NOTICE,
    wording=verbatim,
)
def check_rate_limit_service(policy: Resource, context: AnalysisContext) -> Iterator[Diagnostic]:
    """Remind the author that the rate limit service has its own copy of the rates."""
    if meshglobalratelimit.uses_service(context.view, policy.mesh):
        warning = (
            "the rate limit service only enforces the rates in its configuration; "
            f"update it with `raftmesh install rate-limits --mesh {policy.mesh}`"
        )
        yield about(
            policy,
            "rate-limits-outdated",
            "may have rates that the rate limit service does not have yet",
            warning,
        )


@analyzer(
    "ineffective-role",
    inputs=["AccessRole"],
    needs=Needs.DOCUMENT,
    category=Category.ADVICE,
    wording=verbatim,
)
def check_role_rules(role: Resource[AccessRole], context: AnalysisContext) -> Iterator[Diagnostic]:
    """Report the rules of an AccessRole that grant nothing."""
    for warning in _role_warnings(role.spec):
        yield about(role, "ineffective-role", "has a rule that grants nothing", warning)


@analyzer(
    "ineffective-role",
    inputs=["AccessRole", "AccessRoleBinding"],
    needs=Needs.DOCUMENT,
    category=Category.NOTICE,
    wording=verbatim,
)
def check_access_type(role: Resource, context: AnalysisContext) -> Iterator[Diagnostic]:
    """Report a role or role binding that has no effect, because the setting `access.type` is `static`."""
    if not context.uses_roles:
        warning = f"access.type is static: {role.kind} has no effect; set it to rbac"
        yield about(role, "ineffective-role", "has no effect", warning)


def _role_warnings(role: AccessRole) -> Iterator[str]:
    """Yield a warning for each part of a role's rules that grants nothing.

    An unknown resource kind is not an error, because the role may have been written for another version.
    """
    for number, rule in enumerate(role.rules):
        for at, name in enumerate(rule.types):
            if name not in KINDS:
                yield f"rules[{number}].types[{at}]: unknown kind {name[:60]!r}; the rule grants nothing for it"
            elif rule.mesh and KINDS[name].scope == "global":
                yield f"rules[{number}].mesh: {name} is not in a mesh; remove 'mesh', or the rule grants nothing for it"
        if any(qualifier.sources or qualifier.destinations for qualifier in rule.when):
            yield f"rules[{number}].when: no kind has 'sources' or 'destinations'; such a qualifier never matches"
