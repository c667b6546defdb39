"""Unknown fields and empty selector values are found in a user's document, with their place."""

import pytest
import yaml

from mesh.admission.mistakes import EMPTY, find_mistakes
from mesh.documents.codec import decode, to_document, to_kubernetes
from mesh.registry import KINDS

PERMISSION = "type: MeshTrafficPermission\nname: p\n"
MANIFEST = "apiVersion: kuma.io/v1alpha1\nkind: MeshTrafficPermission\n"


def found(text):
    return [tuple(error) for error in find_mistakes(yaml.safe_load(text))]


@pytest.mark.parametrize(
    ("text", "field", "meant"),
    [
        (
            PERMISSION + "spec: {targetRef: {kind: Dataplane, lables: {a: b}}}",
            "spec.targetRef.lables",
            "labels",
        ),
        (PERMISSION + "spec: {targetref: {kind: Dataplane}}", "spec.targetref", "targetRef"),
        (PERMISSION + "spec: {target_ref: {kind: Dataplane}}", "spec.target_ref", "targetRef"),
        (PERMISSION + "spec: {rules: [{default: {denny: []}}]}", "spec.rules[0].default.denny", "deny"),
        (PERMISSION + "mseh: other", "mseh", "mesh"),
        ("type: Mesh\nmtsl: {}", "mtsl", "mtls"),
        (
            "type: Mesh\nmtls: {backends: [{type: builtin, conf: {caCrt: {}}}]}",
            "mtls.backends[0].conf.caCrt",
            "caCert",
        ),
        ("type: AccessRole\nrules: [{access: [CREATE], tpyes: [Mesh]}]", "rules[0].tpyes", "types"),
        (MANIFEST + "metadata: {lables: {kuma.io/mesh: other}}", "metadata.lables", "labels"),
        (MANIFEST + "specs: {}", "specs", "spec"),
    ],
)
def test_an_unknown_field_is_found_at_any_depth_with_a_suggestion(text, field, meant):
    assert found(text) == [(field, f"unknown field; did you mean {meant}?")]


@pytest.mark.parametrize("empty", ["", '""'])
@pytest.mark.parametrize(
    ("text", "field"),
    [
        (
            PERMISSION + "spec: {targetRef: {kind: Dataplane, labels: {app: %s}}}",
            'spec.targetRef.labels["app"]',
        ),
        (PERMISSION + "spec: {targetRef: {kind: Dataplane, labels: %s}}", "spec.targetRef.labels"),
        (PERMISSION + "spec: {targetRef: {kind: Dataplane, name: %s}}", "spec.targetRef.name"),
        (PERMISSION + "spec: {targetRef: {kind: Dataplane, sectionName: %s}}", "spec.targetRef.sectionName"),
        (PERMISSION + "spec: {targetRef: %s}", "spec.targetRef"),
        (PERMISSION + "spec: {from: [{targetRef: {tags: {v: %s}}}]}", 'spec.from[0].targetRef.tags["v"]'),
        (PERMISSION + "spec: {rules: [{default: {deny: %s}}]}", "spec.rules[0].default.deny"),
        (PERMISSION + "mesh: %s", "mesh"),
        (MANIFEST + "metadata: {labels: {kuma.io/mesh: %s}}", 'metadata.labels["kuma.io/mesh"]'),
        ("type: MeshTimeout\nspec: {rules: [{matches: %s}]}", "spec.rules[0].matches"),
        (
            "type: MeshJWT\nspec: {rules: [{default: {allow: [{claims: %s}]}}]}",
            "spec.rules[0].default.allow[0].claims",
        ),
        (
            "type: MeshIdentity\nspec: {selector: {dataplane: {matchLabels: %s}}}",
            "spec.selector.dataplane.matchLabels",
        ),
        ("type: AccessRole\nrules: [{access: [CREATE], mesh: %s}]", "rules[0].mesh"),
        ("type: AccessRole\nrules:\n- when:\n  - %s", "rules[0].when[0]"),
        ("type: Mesh\nconstraints: {dataplane_proxy: %s}", "constraints.dataplane_proxy"),
    ],
)
def test_an_empty_selector_value_is_found(text, field, empty):
    assert found(text % empty) == [(field, EMPTY)]


@pytest.mark.parametrize(
    ("text", "field"),
    [
        ("type: Dataplane\nlabels: {app: }", 'labels["app"]'),
        ("type: Mesh\nmtls: {enabledBackend: }", "mtls.enabledBackend"),
        ("type: Mesh\nmtls: {enabledBackend: a, enabled_backend: b}", "mtls.enabled_backend"),
    ],
)
def test_a_value_that_decoding_would_drop_is_found(text, field):
    assert [each for each, _ in found(text)] == [field]


@pytest.mark.parametrize(
    "text",
    [
        PERMISSION + "spec: {targetRef: {kind: Dataplane, labels: {}}, rules: [{default: {deny: []}}]}",
        PERMISSION + "labels: {marker: ''}\nstatus: {conditions: []}",
        MANIFEST + "metadata: {name: p, labels: null, creationTimestamp: null}",
        "type: MeshTimeout\nspec: {rules: [{default: {idleTimeout: null}}]}",
        "type: Mesh\nmesh: ''\nmtls: {enabled_backend: ''}",
        PERMISSION + "spec: {targetRef: [5], rules: {a: b}}",
    ],
)
def test_explicit_emptiness_and_nulls_outside_of_selectors_are_no_mistakes(text):
    assert found(text) == []


@pytest.mark.parametrize("kind", [kind.name for kind in KINDS.values() if kind.example])
def test_what_is_printed_has_no_mistakes(kind):
    resource = decode(yaml.safe_load(KINDS[kind].example), kind=kind)
    assert find_mistakes(to_document(resource)) == find_mistakes(to_kubernetes(resource)) == []


@pytest.mark.parametrize("section", ["http", "grpc"])
def test_an_empty_list_of_retry_conditions_is_a_mistake(section):
    ((field, reason),) = found(
        f"type: MeshRetry\nspec: {{to: [{{default: {{{section}: {{retryOn: []}}}}}}]}}"
    )
    assert field == f"spec.to[0].default.{section}.retryOn" and "numRetries: 0" in reason


@pytest.mark.parametrize("head", [PERMISSION, MANIFEST])
@pytest.mark.parametrize(
    ("spec", "field"),
    [
        ("rules: [{default: {allow: [{}]}}]", "rules[0].default.allow[0]"),
        ("rules: [{default: {deny: [{}]}}]", "rules[0].default.deny[0]"),
        ("rules: [{default: {allowWithShadowDeny: [{}]}}]", "rules[0].default.allowWithShadowDeny[0]"),
        ("targetRef: {kind: Dataplane, namespace: x}", "targetRef.namespace"),
        ("targetRef: {kind: Dataplane, name: a, namespace: x}", None),
        ("targetRef: {kind: MeshService, name: a, namespace: x}", "targetRef.namespace"),
        ("targetRef: {kind: MeshService, name: a, sectionName: http}", "targetRef.sectionName"),
        ("targetRef: {kind: MeshHTTPRoute, labels: {a: b}}", "targetRef.labels"),
        ("from: [{targetRef: {kind: MeshService, name: a, namespace: x}}]", "from[0].targetRef.namespace"),
        ("from: [{targetRef: {kind: MeshService, labels: {a: b}}, default: {action: Deny}}]", None),
    ],
)
def test_a_selector_that_would_not_narrow_is_found(head, spec, field):
    assert [each for each, _ in found(f"{head}spec: {{{spec}}}")] == [f"spec.{field}"] * bool(field)
