"""No command, route or method of the client writes resources without offering a guard.

A new one fails here until it takes the shared options, or is listed with the reason why it needs none.
"""

import inspect
import re
from pathlib import Path

import pytest

import raftmesh.cli
from cp.api.resources.writing import GUARDING
from cp.api.routing import Operation
from mesh.registry import KINDS
from raftmesh.cli.errors import HarmfulWrite
from raftmesh.cli.manual.commands import walk
from raftmesh.cli.resources.writing.confirmation import confirm_harm, confirm_plan
from raftmesh.client.client import Client
from raftmesh_api.transactions import Plan, Written
from scripts.reference.routes import all_routes

NO_RESOURCES = "it writes no resource that proxies use"
CREDENTIALS = "credentials and revocations are never undone automatically"
A_GUARD = "it starts or ends a guard itself"
A_ROLLOUT = "a rollout waits for the proxies at each step, and goes back in steps"
TWO_CLUSTERS = "it concerns another cluster, or a zone's identity or admission, which no undo can restore"
NO_CALLS = "it requires a mesh without proxies, or only adds trust or access"
A_DRAIN = (
    "an automatic undo would send calls to a host under maintenance, and the last instance needs --force"
)
HELD = "it releases changes whose source would write them again after an undo"

UNGUARDED_COMMANDS = {
    NO_RESOURCES: "get|describe|plan|export|status|doctor|top|tap|inspect|explain|suggest|history|diff|watch|gui"
    "|backup|version|cp run|install rate-limits|mesh status|(config|cluster|encryption|silence) .*",
    CREDENTIALS: "login|logout|(generate|revoke|readmit) .*",
    A_GUARD: "canary|guard .*",
    A_ROLLOUT: "mesh (rollout .*|migrate-identity|rotate-ca|skip-proxies)",
    TWO_CLUSTERS: "zone .*|migrate kuma",
    NO_CALLS: "mesh (init|trust-zones)",
    HELD: "confirm",
    A_DRAIN: "dp drain",
}
UNGUARDED_MODULES = {
    TWO_CLUSTERS: "migration/.*|operations/multizone/zone(_join)?.py",
    NO_CALLS: "identity/(init|commands).py",
    "without --guard, one deletion is the same request as kumactl's": "resources/delete.py",
    "it writes the identity that the zones already use, as a part of the plan that it shows": "operations/confirm.py",
    A_GUARD: "resources/writing/safeguards.py",
    "it lists the callers' new IDs before a rollout, and removes unused ones after it": "identity/accounts.py",
}
UNGUARDED_ROUTES = {
    NO_RESOURCES: "/cluster/.*|/silences.*",
    CREDENTIALS: "/tokens/.*|/login/.*|/logout|/meshes/{mesh}/revoked-instances.*",
    A_GUARD: "/guards.*|/canaries",
    "it only ends a canary's standby; the guarded way to return to a version is a canary": "/canaries/.+",
    A_ROLLOUT: "/meshes/{mesh}/rollout.*",
    TWO_CLUSTERS: "/zone-name|/zone-links/.*|/global-link.*",
    HELD: "/confirmations",
    A_DRAIN: ".*/_drain",
}


def unexplained(names: list[str], exceptions: dict[str, str]) -> list[str]:
    for pattern in exceptions.values():
        assert any(re.fullmatch(pattern, name) for name in names), f"{pattern} is no exception any more"
    return [name for name in names if not re.fullmatch("|".join(exceptions.values()), name)]


@pytest.mark.slow
def test_every_api_command_has_the_guard_and_confirmation_flags_or_an_exemption() -> None:
    unguarded = []
    for context in walk():
        flags = {name for parameter in context.command.params for name in parameter.opts}
        connects = flags & {"--context", "--config-file"} and not hasattr(context.command, "commands")
        if connects and not flags >= {"--guard", "--undo-security", "--no-wait", "--yes"}:
            unguarded.append(context.command_path.removeprefix("raftmesh "))
    assert unexplained(unguarded, UNGUARDED_COMMANDS) == []


def test_no_cli_module_bypasses_the_shared_write_checks_without_an_exemption() -> None:
    root = Path(raftmesh.cli.__file__).parent
    write = re.compile(
        r'client(\(\))?\.(transact|apply|delete)\(|"(PUT|DELETE|/transactions)"|COMMIT_TRANSACTION'
    )
    writing = [str(path.relative_to(root)) for path in root.rglob("*.py") if write.search(path.read_text())]
    assert unexplained(writing, UNGUARDED_MODULES) == []


@pytest.mark.slow
def test_every_write_endpoint_accepts_the_auto_rollback_guard_parameter_or_is_exempt() -> None:
    unguarded = []
    for route in all_routes():
        of_kind = route.for_kind and route.for_kind(KINDS["MeshTimeout"])
        operation = of_kind if isinstance(of_kind, Operation) else route.operation
        if route.method != "GET" and not all(parameter in operation.parameters for parameter in GUARDING):
            unguarded.append(route.template)
    assert unexplained(unguarded, UNGUARDED_ROUTES) == []


def test_every_client_write_method_accepts_the_auto_rollback_guard_parameters() -> None:
    methods = [inspect.signature(method) for _, method in inspect.getmembers(Client, inspect.isfunction)]
    writing = [method for method in methods if method.return_annotation is Written]
    assert writing
    assert all({"guard_s", "undo_security"} <= set(method.parameters) for method in writing)


@pytest.mark.parametrize(
    "harmful", [Plan(1, (), ended_calls_total=1), Plan(1, (), unverified_reason="replica n3 did not respond")]
)
def test_a_noninteractive_write_needs_the_yes_flag_only_if_it_may_break_observed_calls(harmful: Plan) -> None:
    for confirm in (confirm_harm, confirm_plan):
        with pytest.raises(HarmfulWrite, match="--yes"):
            confirm(harmful, False)
        confirm(harmful, True)
        confirm(Plan(1, (), ended_calls_reason="zone west runs Kuma"), False)
