"""Naming a cluster: what changes, what stays, and what is refused."""

from types import SimpleNamespace
from typing import Any

import pytest

from chaos.builders import dataplane, mesh, mesh_service, policy
from chaos.proxy_nodes import OWN
from chaos.stored_resources import resource, view_of
from chaos.workloads.features import POLICIES, PORT, RESOURCES, REVOKED_INSTANCE, other_resources
from cp.auth.proxy_claims import with_given_zone
from cp.http_errors import Problem
from cp.rollouts.initial_steps import between_identities
from cp.rollouts.steps import MeshState
from cp.runtime.settings.loader import load
from cp.runtime.settings.ports import Unusable
from cp.runtime.settings.schema import Config
from cp.runtime.view.history import Entry
from cp.write.checks import control_plane_of
from cp.zone_naming.identities import pending_moves
from cp.zone_naming.proposal import propose
from cp.zone_naming.transaction import naming_changes
from cp.zone_naming.workers import require_stored_name
from mesh.admission.admit import admit_document
from mesh.features import version_record
from mesh.kinds.security.revoked_instances import revoked_instances
from mesh.proxies.capabilities import UNIFIED_NAMES
from mesh.proxies.identity import announced_ids
from mesh.resource import DISPLAY_NAME, ORIGIN, ZONE
from mesh.view import View
from observe.diagnosis.calls.changes import changes_in
from raftmesh_base.json_types import Json
from tests.support.xds.envoy.worlds import derive_snapshot
from xds.engine import Engine
from xds.model.inputs.client import Client
from xds.model.inputs.facts import destination
from xds.types import LISTENER

NAMED_S = 1000
MTLS = {"enabledBackend": "ca", "backends": [{"name": "ca", "type": "builtin"}]}
BACKEND = {"kind": "MeshService", "labels": {DISPLAY_NAME: "backend", ZONE: "default"}, "port": PORT}
WEB = dataplane(
    "web",
    protocol="http",
    labels={"kuma.io/workload": "backend"},
    networking={"outbound": [{"port": 2000, "backendRef": BACKEND}]},
)
OLD_ID = "spiffe://default.default.mesh.local/workload/backend"


def unnamed(*documents: Json) -> View:
    base = [mesh(mtls=MTLS, meshServices={"mode": "Exclusive"}), WEB, mesh_service("backend", PORT)]
    return view_of([version_record(), *base, *documents], "default")


def named(view: View) -> View:
    return view.with_changes(view.index + 1, naming_changes(view, "east", NAMED_S))[0]


def refusal(view: View, name: str = "east") -> str:
    try:
        propose(Config(), view, name, "ada", NAMED_S)
    except Problem as problem:
        return problem.detail
    return ""


def identity(**spiffe_id: str) -> Json:
    bundled = {"autogenerate": {"enabled": True}, "insecureAllowSelfSigned": True}
    provider = {"type": "Bundled", "bundled": bundled}
    selector: Json = {"dataplane": {"matchLabels": {}}}
    document = policy("MeshIdentity", "main", selector=selector, provider=provider, spiffeID=spiffe_id)
    return document | {"status": {"trustDomain": "default.default.mesh.local"}}


def denial_of(*zones: str) -> Json:
    entries = [
        {"targetRef": {"kind": "MeshSubset", "tags": {ZONE: zone}}, "default": {"action": "Deny"}}
        for zone in zones
    ]
    return policy("MeshTrafficPermission", "denial", from_=entries)


@pytest.mark.slow
@pytest.mark.parametrize("unified", [False, True])
@pytest.mark.parametrize("issuers", [[], [identity()]])
def test_naming_a_zone_renames_no_envoy_resource_and_drains_no_listener(
    unified: bool, issuers: list[Json]
) -> None:
    policies = [policy(kind, "any", **spec) for kind, spec in POLICIES.items() if kind != "MeshJWT"]
    before = unnamed(*issuers, *policies, *other_resources(RESOURCES))

    kind = OWN.announcing(UNIFIED_NAMES) if unified else OWN

    def outline(view: View, zone: str) -> object:
        snapshot = derive_snapshot(Engine(view), "default", "web", Client(kind.capabilities, zone=zone))
        assert snapshot is not None
        listeners = [whole.split.listener for whole in snapshot[LISTENER].values() if whole.split]
        assert len(listeners) == 2
        return {type_url: set(resources) for type_url, resources in snapshot.items()}, listeners

    assert outline(named(before), "east") == outline(before, "default")


@pytest.mark.parametrize(
    "role",
    [
        {"gateway": {"type": "BUILTIN", "tags": {"kuma.io/service": "edge"}}},
        {"listeners": [{"type": "ZoneEgress", "address": "10.0.0.9", "port": 10002, "name": "egress"}]},
    ],
)
def test_naming_a_zone_leaves_gateway_and_egress_listeners_unchanged(role: Json) -> None:
    edge = dataplane("edge", labels={"kuma.io/workload": "edge"}, networking={"inbound": [], **role})
    gateway = {
        "type": "MeshGateway",
        "mesh": "default",
        "name": "edge",
        "selectors": [{"match": {"kuma.io/service": "edge", ZONE: "default"}}],
        "conf": {"listeners": [{"port": 8080, "protocol": "HTTP"}]},
    }
    match = {"type": "HostnameGenerator", "port": 80, "protocol": "tcp"}
    external = policy(
        "MeshExternalService", "db", match=match, endpoints=[{"address": "10.1.0.1", "port": 80}]
    )
    before = unnamed(identity(), edge, gateway, external)

    def listeners(view: View, zone: str) -> list[object]:
        snapshot = derive_snapshot(Engine(view), "default", "edge", Client(OWN.capabilities, zone=zone)) or {}
        return [whole.split.listener for whole in snapshot[LISTENER].values() if whole.split]

    assert listeners(named(before), "east") == listeners(before, "default") != []


def test_a_document_with_the_old_zone_name_is_relabelled_on_admission() -> None:
    view = named(unnamed())
    sent = WEB | {"labels": WEB["labels"] | {ZONE: "default"}}
    admitted = admit_document(sent, control_plane_of(Config(), view), view)
    assert not admitted.faults and admitted.resource is not None
    assert admitted.resource == view.get("Dataplane", "default", "web")
    assert admitted.resource.spec.networking.outbound[0].backend_ref.labels[ZONE] == "east"


def test_a_deny_rule_for_the_old_zone_name_is_extended_to_the_new_name() -> None:
    view = named(unnamed())
    admitted = admit_document(denial_of("default"), control_plane_of(Config(), view), view).resource
    assert admitted is not None and admitted.spec == resource(denial_of("default", "east")).spec


def test_references_to_another_zone_called_default_are_not_rewritten_after_naming() -> None:
    labels = {ORIGIN: "global", ZONE: "default", DISPLAY_NAME: "backend"}
    remote = resource(mesh_service("backend-copy", PORT) | {"labels": labels})
    view, _ = named(unnamed()).with_changes(3, [(remote.key, remote)])
    admitted = admit_document(WEB, control_plane_of(Config(), view), view).resource
    assert admitted is not None
    assert admitted.spec.networking.outbound[0].backend_ref.labels[ZONE] == "default"
    local = Engine(view).get(destination, "MeshService", "default", "backend")
    assert local is not None and local.envoy_zone == "east"


def test_naming_a_zone_rewrites_the_zone_tag_in_access_roles() -> None:
    def role(zone: str) -> Json:
        when = [{"dpToken": {"tags": [{"name": ZONE, "value": zone}]}}]
        return {
            "type": "AccessRole",
            "name": "a",
            "rules": [{"access": ["GENERATE_DATAPLANE_TOKEN"], "when": when}],
        }

    (stored,) = named(unnamed(role("default"))).list("AccessRole")
    assert stored.spec == resource(role("east")).spec


def test_an_instance_revocation_covers_both_the_old_and_the_new_zone_name() -> None:
    view = named(unnamed(*other_resources([REVOKED_INSTANCE])))
    assert {entry.instance.zone for entry in revoked_instances(view, "default").values()} == {
        "default",
        "east",
    }


def test_default_zone_tokens_map_to_the_new_zone_name_only_if_issued_before_the_naming() -> None:
    def claims(zone: str) -> Json:
        return {"Mesh": "default", "InZone": zone, "Zone": zone, "Tags": {ZONE: [zone]}}

    view = named(unnamed())
    assert with_given_zone(claims("default"), NAMED_S, view) == claims("east")
    assert with_given_zone(claims("west"), NAMED_S, view) == claims("west")
    for issued_s in (NAMED_S + 3600, None):
        assert with_given_zone(claims("default"), issued_s, view) == claims("default")


def test_zone_naming_lists_all_blockers_in_one_error() -> None:
    spec = {"selector": {"meshService": {}}, "template": "{{ .DisplayName }}.{{ .Zone }}.example"}
    rego = {"rego": {"inlineString": 'package app\nallow := contains(input.tags, "kuma.io/zone=default")'}}
    detail = refusal(
        unnamed(
            denial_of("default"),
            identity(path="/{{ .Zone }}"),
            {"type": "HostnameGenerator", "name": "zoned", "spec": spec},
            policy("MeshOPA", "zoned", default={"appendPolicies": [rego]}),
        )
    )
    for text in ("with kuma.io/zone: east", "mesh.local/default", "backend.default.example", "zone=east"):
        assert text in detail


def test_naming_is_rejected_if_a_permission_treats_the_old_and_new_zone_names_differently() -> None:
    assert refusal(unnamed(denial_of("east")))
    assert not refusal(unnamed(denial_of("default", "east")))


def test_naming_is_rejected_until_spiffe_id_rules_also_cover_the_new_trust_domain() -> None:
    rules = [{"default": {"deny": [{"spiffeID": {"type": "Exact", "value": OLD_ID}}]}}]
    view = unnamed(identity(), policy("MeshTrafficPermission", "web", rules=rules))
    assert "add spiffe://default.east.mesh.local/workload/backend" in refusal(view)


def test_naming_a_zone_is_idempotent_and_renaming_is_rejected() -> None:
    view = named(unnamed())
    assert propose(Config(), view, "east", "ada", NAMED_S)[1] is None
    assert "already the zone 'east'" in refusal(view, "west")


def test_startup_fails_if_the_configured_zone_name_contradicts_the_stored_one() -> None:
    def start(view: View, name: str) -> None:
        require_stored_name(load(None, {"KUMA_MULTIZONE_ZONE_NAME": name}).config, view)

    start(View.empty(), "east")
    start(named(unnamed()), "east")
    start(named(unnamed()), "default")
    with pytest.raises(Unusable, match="raftmesh zone name east"):
        start(unnamed(), "east")
    with pytest.raises(Unusable, match="set it to 'east'"):
        start(named(unnamed()), "west")


def test_clients_accept_both_trust_domains_while_certificates_change() -> None:
    state = MeshState(named(unnamed(identity())), "default", "east")
    (move,) = pending_moves(state.view, "east")
    issuing = state.at(between_identities(state, move.identity, move.successor), "issue")
    (proxy,) = issuing.all("Dataplane")
    assert announced_ids(issuing.view, proxy, "east") == (OLD_ID, OLD_ID.replace(".default.", ".east."))


def test_diagnosis_does_not_consider_the_zone_naming_commit_as_an_outage_cause() -> None:
    view = unnamed(denial_of("default"))
    events = [SimpleNamespace(key=key, actor="ada") for key, _ in naming_changes(view, "east", NAMED_S)]
    commit: Any = SimpleNamespace(index=2, events=events)
    assert [noted.key for noted in changes_in(view, Entry(commit, named(view), 0, 0))] == []
