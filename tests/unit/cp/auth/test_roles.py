"""What roles grant: by kind, name and mesh, and by content; what is not granted is refused."""

import re
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from chaos.builders import secret
from chaos.stored_resources import view_of
from cp.auth import roles
from cp.auth.roles import Edit, Rules, rules_of
from cp.auth.users import User
from mesh.documents.codec import decode
from mesh.registry import KINDS
from mesh.resource import Resource, ResourceKey
from raftmesh_base.json_types import Json

WRITES = ["CREATE", "UPDATE", "DELETE"]


def rules(*given: Json) -> Rules:
    role: Rules = decode({"type": "AccessRole", "name": "r", "rules": list(given)}).spec.rules
    return role


def permission(
    ref: Json | None, *sources: Json, name: str = "p", mesh: str = "default", **more: Any
) -> Resource:
    spec: Json = {"from": [{"targetRef": each, "default": {"action": "Allow"}} for each in sources], **more}
    if ref is not None:
        spec["targetRef"] = ref
    return decode({"type": "MeshTrafficPermission", "mesh": mesh, "name": name, "spec": spec})


def timeout(ref: Json, to: list[Json], sources: list[Json]) -> Resource:
    conf = {"default": {"connectionTimeout": "1s"}}
    spec = {
        "targetRef": ref,
        "to": [{"targetRef": each} | conf for each in to],
        "from": [{"targetRef": each} | conf for each in sources],
    }
    return decode({"type": "MeshTimeout", "mesh": "default", "name": "t", "spec": spec})


def service(name: str) -> Json:
    return {"kind": "MeshService", "name": name}


MESH = {"kind": "Mesh"}


def created(given: Rules, resource: Resource) -> bool:
    return roles.may_write(given, Edit(None, resource))


# --- whose rules --------------------------------------------------------------------------


def test_roles_are_given_by_name_and_by_group() -> None:
    jane, ops = {"type": "User", "name": "jane"}, {"type": "Group", "name": "ops"}
    binding = {"type": "AccessRoleBinding"}
    view = view_of(
        [
            {"type": "AccessRole", "name": "a", "rules": [{"access": ["CREATE"]}]},
            {"type": "AccessRole", "name": "b", "rules": [{"access": ["DELETE"]}]},
            binding | {"name": "one", "subjects": [jane, ops], "roles": ["a", "absent"]},
            binding | {"name": "two", "subjects": [ops], "roles": ["b", "a"]},
        ]
    )

    def granted(user: User) -> list[str]:
        return [access for rule in rules_of(view, user) for access in rule.access]

    assert granted(User("jane")) == ["CREATE"]
    assert granted(User("joe", ("ops",))) == ["CREATE", "DELETE"]
    assert granted(User("ops")) == []  # a user is no group
    assert granted(User("x", ("jane",))) == []  # and a group no user


# --- kinds, names, meshes -----------------------------------------------------------------


@pytest.mark.parametrize(
    ("rule", "allowed"),
    [
        ({}, True),
        ({"types": ["MeshTrafficPermission"]}, True),
        ({"types": ["MeshTimeout"]}, False),
        ({"names": ["p", "q"]}, True),
        ({"names": ["q"]}, False),
        ({"mesh": "default"}, True),
        ({"mesh": "*"}, True),
        ({"mesh": "demo"}, False),
        ({"access": ["UPDATE", "DELETE"]}, False),
    ],
)
def test_a_rule_allows_only_writes_within_its_scope(rule: Json, allowed: bool) -> None:
    assert created(rules({"access": WRITES} | rule), permission(MESH, MESH)) == allowed


def test_a_mesh_scoped_rule_does_not_cover_global_resources() -> None:
    mesh = decode({"type": "Mesh", "name": "demo"})
    assert not created(rules({"access": WRITES, "mesh": "demo"}), mesh)
    assert not created(rules({"access": WRITES, "mesh": "*"}), mesh)
    assert created(rules({"access": WRITES, "types": ["Mesh"], "names": ["demo"]}), mesh)


def test_an_update_needs_permission_for_the_old_and_the_new_resource() -> None:
    mine = rules({"access": ["UPDATE"], "when": [{"targetRef": service("backend")}]})
    ours, theirs = permission(service("backend"), MESH), permission(service("web"), MESH)
    assert roles.may_write(mine, Edit(ours, ours))
    assert not roles.may_write(mine, Edit(ours, theirs))
    assert not roles.may_write(mine, Edit(theirs, ours))
    assert not roles.may_write(mine, Edit(None, ours))
    assert not roles.may_write(mine, Edit(ours, None))


# --- content ------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("qualifier", "ref", "allowed"),
    [
        ({"kind": "MeshService", "name": "backend"}, {"kind": "MeshService", "name": "backend"}, True),
        ({"kind": "MeshService", "name": "backend"}, {"kind": "MeshService", "name": "web"}, False),
        ({"kind": "MeshService"}, {"kind": "MeshService", "name": "web"}, True),
        ({"kind": "MeshService", "name": "backend"}, {"kind": "Mesh"}, False),
        (
            {"kind": "MeshSubset", "tags": {"a": "1"}},
            {"kind": "MeshSubset", "tags": {"a": "1", "b": "2"}},
            True,
        ),
        ({"kind": "MeshSubset", "tags": {"a": "1"}}, {"kind": "MeshSubset", "tags": {"a": "2"}}, False),
        ({"kind": "MeshSubset", "tags": {"a": "1"}}, {"kind": "MeshSubset"}, False),
        ({"kind": "Dataplane", "labels": {"t": "x"}}, {"kind": "Dataplane", "labels": {"t": "x"}}, True),
        ({"kind": "Dataplane", "labels": {"t": "x"}}, {"kind": "Dataplane", "name": "x"}, False),
        ({"kind": "Mesh"}, None, True),
        ({"kind": "MeshService"}, None, False),
    ],
)
def test_a_role_with_a_target_ref_qualifier_allows_only_policies_with_a_matching_target(
    qualifier: Json, ref: Json | None, allowed: bool
) -> None:
    found = rules({"access": WRITES, "when": [{"targetRef": qualifier}]})
    assert created(found, permission(ref, MESH)) == allowed


def test_a_policy_write_is_allowed_only_if_the_role_permits_every_from_entry() -> None:
    from_web = rules({"access": WRITES, "when": [{"from": {"targetRef": service("web")}}]})
    assert created(from_web, permission(MESH, service("web")))
    assert created(from_web, permission(service("anything"), service("web")))
    assert not created(from_web, permission(MESH, service("web"), service("api")))


def test_two_qualifiers_do_not_combine_into_a_wider_permission() -> None:
    """One qualifier allows the destination, another the source: nobody gave the right to both."""
    top, a, b = service("top"), service("a"), service("b")
    halves = rules(
        {
            "access": WRITES,
            "when": [
                {"targetRef": top, "to": {"targetRef": a}, "from": {"targetRef": b}},
                {"targetRef": top, "to": {"targetRef": b}, "from": {"targetRef": a}},
            ],
        }
    )
    assert created(halves, timeout(top, [a], [b]))
    assert created(halves, timeout(top, [b], [a]))
    assert not created(halves, timeout(top, [a], [a]))
    assert not created(halves, timeout(top, [a, b], [a, b]))


def test_a_from_qualifier_does_not_cover_a_policy_with_rules() -> None:
    policy = permission(
        MESH, rules=[{"default": {"allow": [{"spiffeID": {"type": "Prefix", "value": "spiffe://"}}]}}]
    )
    assert created(rules({"access": WRITES, "when": [{"targetRef": MESH}]}), policy)
    assert not created(rules({"access": WRITES, "when": [{"from": {"targetRef": MESH}}]}), policy)


def test_a_qualifier_on_a_field_that_the_kind_lacks_grants_nothing() -> None:
    trace = decode({"type": "MeshTrace", "mesh": "default", "name": "t", "spec": {"targetRef": MESH}})
    mesh = decode({"type": "Mesh", "name": "m"})
    for qualifier in (
        {"to": {"targetRef": MESH}},
        {"from": {"targetRef": MESH}},
        {"sources": {"match": {"a": "b"}}},
        {"selectors": {"match": {"a": "b"}}},
        {"dpToken": {"tags": [{"name": "a", "value": "b"}]}},
    ):
        found = rules({"access": WRITES, "when": [qualifier]})
        assert not created(found, trace)
        assert not created(found, mesh)


def test_a_role_allows_a_gateway_only_if_all_its_selectors_match_the_wildcard() -> None:
    def gateway(*services: str) -> Resource:
        selectors = [{"match": {"kuma.io/service": each}} for each in services]
        return decode({"type": "MeshGateway", "mesh": "default", "name": "g", "selectors": selectors})

    match = {"match": {"kuma.io/service": "*_orders_*"}}
    found = rules({"access": WRITES, "types": ["MeshGateway"], "when": [{"selectors": match}]})
    assert created(found, gateway("web_orders_1", "api_orders_2"))
    assert not created(found, gateway("web_orders_1", "web_users_1"))
    assert not created(found, gateway())


@pytest.mark.slow
@settings(max_examples=300, derandomize=True, deadline=None)
@given(pattern=st.text("a?[]*", max_size=8), text=st.text("a?[]", max_size=8))
def test_only_the_star_is_a_wildcard_in_roles(pattern: str, text: str) -> None:
    expression = ".*".join(map(re.escape, pattern.split("*")))
    assert roles._matches(pattern, text) == bool(re.fullmatch(expression, text))


# --- tokens, secrets, looks ---------------------------------------------------------------


def test_token_generation_is_limited_by_mesh_and_tags() -> None:
    plain = rules({"access": ["GENERATE_DATAPLANE_TOKEN"], "mesh": "demo", "types": ["Mesh"]})
    assert roles.may_generate(plain, "GENERATE_DATAPLANE_TOKEN", "demo")
    assert not roles.may_generate(plain, "GENERATE_DATAPLANE_TOKEN", "default")
    assert not roles.may_generate(plain, "GENERATE_USER_TOKEN")
    web = {"dpToken": {"tags": [{"name": "kuma.io/service", "value": "web"}]}}
    tagged = rules({"access": ["GENERATE_DATAPLANE_TOKEN"], "when": [web]})

    def may(tags: dict[str, list[str]]) -> bool:
        return roles.may_generate(tagged, "GENERATE_DATAPLANE_TOKEN", "default", tags)

    assert may({"kuma.io/service": ["web"]})
    assert may({"kuma.io/service": ["web"], "kuma.io/protocol": ["http"]})
    assert not may({"kuma.io/service": ["web"], "team": ["bank"]})  # the proxy would get that tag
    assert not may({})  # a token without the tag is good for any value of it
    assert not may({"kuma.io/service": []})
    assert not may({"kuma.io/service": ["web", "api"]})


def test_reading_secrets_requires_write_permission() -> None:
    kind = KINDS["Secret"]
    key, other = ResourceKey("Secret", "default", "s"), ResourceKey("Secret", "default", "t")
    assert roles.may_read_secret(rules({"access": ["CREATE"]}), kind, key)
    one = rules({"access": ["UPDATE"], "types": ["Secret"], "names": ["s"]})
    assert roles.may_read_secret(one, kind, key)
    assert not roles.may_read_secret(one, kind, other)
    assert not roles.may_read_secret(one, kind, ResourceKey("Secret", "default", ""))
    assert not roles.may_read_secret(rules({"access": ["GENERATE_USER_TOKEN"]}), kind, key)


def test_view_access_is_limited_by_action_and_proxy_name() -> None:
    stats = rules({"access": ["VIEW_STATS"], "mesh": "default", "names": ["web-1"]})
    dataplane = KINDS["Dataplane"]
    assert roles.may_view(stats, "VIEW_STATS", dataplane, ResourceKey("Dataplane", "default", "web-1"))
    assert not roles.may_view(stats, "VIEW_STATS", dataplane, ResourceKey("Dataplane", "default", "web-2"))
    assert not roles.may_view(stats, "VIEW_CLUSTERS", dataplane, ResourceKey("Dataplane", "default", "web-1"))


def test_only_unrestricted_write_access_allows_cluster_operations() -> None:
    assert roles.may_everything(rules({"access": WRITES}))
    assert not roles.may_everything(rules({"access": WRITES, "mesh": "*"}))
    assert not roles.may_everything(rules({"access": ["CREATE", "UPDATE"]}))


# --- whatever the rules -------------------------------------------------------------------

NAMES = st.sampled_from(["a", "b"])
REFS = st.one_of(st.just(MESH), NAMES.map(service))
QUALIFIERS = st.fixed_dictionaries(
    {},
    optional={
        "targetRef": REFS,
        "to": REFS.map(lambda ref: {"targetRef": ref}),
        "from": REFS.map(lambda ref: {"targetRef": ref}),
    },
).filter(bool)
RULES = st.fixed_dictionaries(
    {"access": st.just(WRITES)},
    optional={
        "when": st.lists(QUALIFIERS, min_size=1, max_size=3),
        "mesh": st.sampled_from(["default", "*", "demo"]),
        "types": st.sampled_from([["MeshTimeout"], ["Mesh"]]),
        "names": st.sampled_from([["t"], ["u"]]),
    },
)
TIMEOUTS = st.builds(timeout, REFS, st.lists(REFS, max_size=3), st.lists(REFS, max_size=3))


@pytest.mark.slow
@settings(max_examples=200)
@given(given=st.lists(RULES, min_size=1, max_size=3), more=RULES, policy=TIMEOUTS)
def test_adding_a_rule_grants_the_union_of_the_permissions(
    given: list[Json], more: Json, policy: Resource
) -> None:
    assert created(rules(*given, more), policy) == (
        created(rules(*given), policy) or created(rules(more), policy)
    )


@pytest.mark.slow
@settings(max_examples=300)
@given(when=st.lists(QUALIFIERS, min_size=1, max_size=3), policy=TIMEOUTS)
def test_a_policy_is_allowed_only_if_one_qualifier_covers_each_pair_of_to_and_from_entries(
    when: list[Json], policy: Resource
) -> None:
    """What is granted is what would be granted to each smallest part of the policy by itself."""

    def document(ref: Any) -> Json:
        return {"kind": ref.kind} | ({"name": ref.name} if ref.name else {})

    def covers(qualifier: Json, to: Json | None, source: Json | None) -> bool:
        sections = {name: qualifier[name]["targetRef"] for name in ("to", "from") if name in qualifier}
        parts = {name: ref for name, ref in (("to", to), ("from", source)) if ref is not None}
        is_selected = qualifier.get("targetRef") in (None, document(policy.spec.target_ref))
        return is_selected and (not sections or all(sections.get(name) == ref for name, ref in parts.items()))

    def granted(to: Json | None, source: Json | None) -> bool:
        single = [each for each in when if "to" not in each or "from" not in each]
        halves = (any(covers(each, *half) for each in single) for half in ((to, None), (None, source)))
        return any(covers(each, to, source) for each in when) or all(halves)

    pairs = [
        (to, source)
        for to in [document(each.target_ref) for each in policy.spec.to] or [None]
        for source in [document(each.target_ref) for each in policy.spec.from_] or [None]
    ]
    naive = all(granted(*pair) for pair in pairs)
    assert created(rules({"access": WRITES, "when": when}), policy) == naive


def test_a_qualifier_covers_only_the_sections_that_it_names() -> None:
    backend = service("backend")
    to, sources = {"to": {"targetRef": backend}}, {"from": {"targetRef": backend}}
    only_to, only_from = (rules({"access": WRITES, "when": [each]}) for each in (to, sources))
    spec = {"targetRef": MESH, "rules": [{"default": {"connectionTimeout": "1s"}}]}
    inbound = decode({"type": "MeshTimeout", "mesh": "default", "name": "t", "spec": spec})
    assert created(only_to, timeout(MESH, [backend], []))
    assert not created(only_to, inbound)
    assert not created(only_to, timeout(MESH, [], [MESH]))
    assert not created(only_to, timeout(MESH, [backend], [backend]))
    assert not created(only_from, timeout(MESH, [MESH], []))
    assert created(rules({"access": WRITES, "when": [to, sources]}), timeout(MESH, [backend], [backend]))
    assert not created(only_to, timeout(MESH, [backend | {"labels": {"app": "payments"}}], []))


@pytest.mark.parametrize("limit", [{"types": ["MeshTimeout"]}, {"names": ["p"]}, {"mesh": "default"}])
def test_a_rule_with_any_limit_makes_no_administrator(limit: Json) -> None:
    assert not roles.may_everything(rules({"access": WRITES, **limit}))


@pytest.mark.parametrize(
    ("destination", "source", "expected"),
    [
        ("a", "b", True),
        ("c", "d", True),
        ("x", "y", True),
        ("a", "d", False),
        ("a", "y", False),
        ("x", "b", False),
    ],
)
def test_to_and_from_of_different_qualifiers_cannot_be_combined(
    destination: str, source: str, expected: bool
) -> None:
    pairs = [{"to": "a", "from": "b"}, {"to": "c", "from": "d"}, {"to": "x"}, {"from": "y"}]
    when = [{side: {"targetRef": service(name)} for side, name in pair.items()} for pair in pairs]
    policy = timeout(MESH, [service(destination)], [service(source)])
    assert created(rules({"access": WRITES, "when": when}), policy) is expected


def test_a_qualifier_grants_no_kind_that_lacks_its_fields() -> None:
    assert not created(rules({"access": WRITES, "when": [{"targetRef": MESH}]}), decode(secret("s", b"x")))
    pair = {"to": {"targetRef": MESH}, "from": {"targetRef": MESH}}
    assert not created(rules({"access": WRITES, "when": [pair]}), permission(MESH, MESH))
    assert not roles.may_generate(
        rules({"access": ["GENERATE_DATAPLANE_TOKEN"], "when": [pair]}), "GENERATE_DATAPLANE_TOKEN"
    )


WEB_SUBSET = {"kind": "MeshServiceSubset", "name": "web"}
WEB_BY_LABEL = {"kind": "MeshService", "labels": {"app": "web"}}
OTHER_MESH = {"tags": {"kuma.io/mesh": "other"}}


@pytest.mark.parametrize(
    ("allowed", "added", "expected"),
    [
        (WEB_SUBSET, {"tags": {"version": "1"}}, True),
        (WEB_SUBSET, {"tags": {"kuma.io/service": "pay"}}, False),
        (WEB_SUBSET, OTHER_MESH, False),
        (WEB_SUBSET | OTHER_MESH, {}, True),
        (WEB_BY_LABEL, {"name": "pay"}, False),
    ],
)
def test_a_target_ref_may_narrow_the_target_that_a_role_allows_but_not_select_another(
    allowed: Json, added: Json, expected: bool
) -> None:
    assert (
        created(rules({"access": WRITES, "when": [{"targetRef": allowed}]}), permission(allowed | added))
        is expected
    )


@pytest.mark.parametrize(
    ("backend", "expected"),
    [
        (WEB_SUBSET, True),
        ({"kind": "MeshExternalService", "name": "web"}, False),
        (service("web") | {"namespace": "shop"}, False),
    ],
)
def test_a_role_for_a_service_does_not_permit_routing_to_another_service_of_the_same_name(
    backend: Json, expected: bool
) -> None:
    when = [{"to": {"targetRef": service("web") | {"namespace": ""}}}]
    to = [{"targetRef": service("web"), "rules": [{"default": {"backendRefs": [backend]}}]}]
    route = decode({"type": "MeshTCPRoute", "mesh": "default", "name": "r", "spec": {"to": to}})
    assert created(rules({"access": WRITES, "when": when}), route) is expected


@pytest.mark.parametrize(
    ("pattern", "name", "expected"), [("a*a", "aa", True), ("a*a", "a", False), ("a*b*b", "ab", False)]
)
def test_a_service_wildcard_for_tokens_also_covers_the_workload_tag_and_its_parts_cannot_overlap(
    pattern: str, name: str, expected: bool
) -> None:
    when = [{"dpToken": {"tags": [{"name": "kuma.io/service", "value": pattern}]}}]
    granted = rules({"access": ["GENERATE_DATAPLANE_TOKEN"], "when": when})
    tags = {"kuma.io/service": [name], "kuma.io/workload": [name]}
    assert roles.may_generate(granted, "GENERATE_DATAPLANE_TOKEN", "default", tags) is expected
