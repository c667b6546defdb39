"""The one-way imports of docs/design/README.md, and who may import pysyncobj."""

import ast
import re
import subprocess
import sys
from configparser import ConfigParser
from importlib import import_module
from pathlib import Path

import pytest

from cp.process.extensions import EXTENSIONS
from cp.process.worker import CONTROLLER_PACKAGES
from cp.runtime.reconciliation.controller import discover
from mesh.registry import POLICY_KINDS
from tests.support.paths import ROOT

PACKAGES = (
    "raftmesh_api",
    "mesh",
    "raftmesh_base",
    "raftstore",
    "xds",
    "kds",
    "dp",
    "cp",
    "observe",
    "kube",
    "raftmesh",
    "chaos",
)
DESIGN = ROOT / "docs/design/README.md"


def modules() -> list[Path]:
    return [path for package in PACKAGES for path in sorted((ROOT / package).rglob("*.py"))]


def imported(path: Path) -> set[str]:
    """The formatter gives each import its own line. Parsing all modules would take seconds."""
    pattern = r"(?m)^ *(?:from ([\w.]+) import |import ([\w.]+)(?:$| as |  #))"
    return {"".join(names) for names in re.findall(pattern, path.read_text())}


@pytest.mark.slow
def test_import_linter_contracts_pass() -> None:
    linter = Path(sys.executable).parent / "lint-imports"
    done = subprocess.run([linter, "--no-cache"], cwd=ROOT, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr


def test_the_documented_package_diagram_matches_the_import_linter_layers() -> None:
    diagram = DESIGN.read_text().split("## Packages")[1].split("```")[1]
    rows = [line.split("  ")[0].replace("/", "") for line in diagram.splitlines()[1:]]
    contracts = ConfigParser()
    contracts.read(ROOT / ".importlinter")
    assert rows == contracts["importlinter:contract:packages"]["layers"].strip().splitlines()
    assert sorted(" | ".join(rows).split(" | ")) == sorted(PACKAGES)


def test_the_design_docs_write_path_names_only_existing_definitions() -> None:
    steps = re.findall(r"(?m)^\d+\. \[`(.+?)`\]\(\.\./\.\./\1\):(.*)", DESIGN.read_text())
    assert 0 < len(steps) == DESIGN.read_text().count(".py)")
    for path, text in steps:
        for name in re.findall(r"`(\w+)`", text):
            assert re.search(rf"(?m)^(class|def|async def) {name}\b", (ROOT / path).read_text()), path


def test_helpers_that_write_to_the_store_do_not_take_an_http_request() -> None:
    """A handler parses its request once. An import contract keeps requests out of the packages that plan."""
    writing = r"\b(plan|run_check|check_with_view|write_resources|resources\.write|submit|submit_and_wait)\("
    offenders = []
    for name in sorted(_modules_with(r"web\.Request\b", "cp/api", "observe/api")):
        for node in ast.parse((ROOT / name).read_text()).body:
            if not isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
                continue
            is_handler = any("route(" in ast.unparse(decorator) for decorator in node.decorator_list)
            parameters = ast.unparse(node.args)
            if is_handler or "web.Request" not in parameters:
                continue
            if re.search(writing, ast.unparse(node)) or re.search(r"\b(Plan|Requester)\b", parameters):
                offenders.append(f"{name}: {node.name}")
    assert offenders == []


@pytest.mark.slow
def test_only_the_engine_imports_pysyncobj() -> None:
    offenders = [
        str(path.relative_to(ROOT))
        for path in modules()
        if any(name.split(".")[0] == "pysyncobj" for name in imported(path))
    ]
    assert offenders == ["raftstore/consensus/engine.py"]


def test_only_the_record_modules_know_the_storage_kind_of_internal_records() -> None:
    """See mesh/records. Only the kind itself and Kuma's protocol know in which kind they are stored."""
    # Docker has a field of the same name.
    offenders = {
        name
        for path in modules()
        if not (name := str(path.relative_to(ROOT))).startswith(("kds/kuma/", "chaos/", "raftmesh/compose/"))
        and re.search(r'"Config"|\bConfigSpec\b', path.read_text())
    }
    assert offenders == {"mesh/kinds/security/secrets.py", "mesh/records/record.py"}


def test_the_api_declarations_need_only_msgspec() -> None:
    names = {name for path in (ROOT / "raftmesh_api").rglob("*.py") for name in imported(path)}
    packages = {name.split(".")[0] for name in names if not name.startswith("raftmesh_api.")}
    assert packages - sys.stdlib_module_names == {"msgspec"}


def test_cli_commands_use_typed_endpoints_instead_of_raw_api_calls() -> None:
    """The response of `call` is untyped, so mypy would not notice a renamed field."""
    declared = {
        route
        for path in (ROOT / "raftmesh_api").glob("*.py")
        for route in re.findall(r'Endpoint\(\s*"(\w+) ([^"]+)"', path.read_text())
    }
    called = {
        route
        for path in (ROOT / "raftmesh/cli").rglob("*.py")
        for route in re.findall(r'\.call\(\s*"(\w+)",\s*"([^"]+)"', path.read_text())
    }
    assert declared and called
    assert declared & called == set()


def test_commands_send_requests_only_through_the_client() -> None:
    clients = ("aiohttp", "urllib3", "urllib.request", "http.client")
    users = {
        str(path.relative_to(ROOT))
        for folder in ("cli", "client")
        for path in (ROOT / "raftmesh" / folder).rglob("*.py")
        if any(name.startswith(clients) for name in imported(path))
    }
    assert users == {"raftmesh/client/transport.py"}


@pytest.mark.parametrize(
    ("call", "callers"),
    [
        (r"\bfirst_record\(", {"mesh/proxies/mtls_rollout.py", "mesh/write_hooks.py"}),
        (r"\.stored_as\(", {"kds/apply/batch.py", "observe/zones/ended_calls.py"}),  # which only predicts
        (r"\bis_suspicious\(", {"kds/apply/deletions.py"}),
        (r"\berror\.retry\b", {"kds/submission.py"}),
    ],
    ids=["begin an mTLS rollout", "accept a copy", "suspect a loss", "submit until the log decides"],
)
def test_write_and_sync_primitives_are_called_only_from_their_designated_modules(
    call: str, callers: set[str]
) -> None:
    """Each of these steps exists once, so that no second way to write can leave out one of its checks."""
    paths = (path for package in ("mesh", "kds", "cp", "observe") for path in (ROOT / package).rglob("*.py"))
    assert {str(path.relative_to(ROOT)) for path in paths if re.search(call, path.read_text())} == callers


def test_write_planner_has_no_kind_specific_branches() -> None:
    assert not re.search(r"\.kind (==|!=|in) |\.owns\(", (ROOT / "cp/write/planner.py").read_text())


@pytest.mark.slow
def test_nobody_imports_pickle() -> None:
    offenders = [str(path) for path in modules() if imported(path) & {"pickle", "shelve", "marshal", "dill"}]
    assert offenders == []


def test_the_product_parses_arguments_only_with_click() -> None:
    product = (path for path in modules() if not path.is_relative_to(ROOT / "chaos"))
    assert [str(path) for path in product if imported(path) & {"argparse", "optparse", "getopt"}] == []


def test_mesh_package_imports_no_io_clock_or_randomness_modules() -> None:
    impure = {"asyncio", "time", "random", "socket", "os", "threading", "subprocess", "aiohttp", "uvloop"}
    offenders = {
        str(path.relative_to(ROOT)): sorted(found)
        for path in sorted((ROOT / "mesh").rglob("*.py"))
        if (found := {name.split(".")[0] for name in imported(path)} & impure)
    }
    assert offenders == {"mesh/tasks/concurrency.py": ["asyncio"]}, "all other packages share that module"


def test_the_worker_finds_every_controller() -> None:
    """One in a package that is not searched, or under another name, would silently never run."""
    declarations = sum(
        len(re.findall(r"^\S.*= Controller\(", path.read_text(), re.MULTILINE)) for path in modules()
    )
    packages = list(CONTROLLER_PACKAGES)
    for name in EXTENSIONS:
        packages += import_module(name).EXTENSION.controllers
    assert len({controller.name for controller in discover(packages)}) == declarations


@pytest.mark.slow
def test_a_control_plane_without_kubernetes_imports_nothing_of_it() -> None:
    program = (
        "import sys, raftmesh.cli; from cp.process import worker; list(worker.discover(worker.CONTROLLER_PACKAGES));"
        "from scripts.reference.routes import all_routes; all_routes();"
        "print(sorted({name.split('.')[0] for name in sys.modules} & {'kube', 'lightkube', 'httpx2'}))"
    )
    assert subprocess.check_output([sys.executable, "-c", program], cwd=ROOT, text=True) == "[]\n"
    assert _modules_with(r"(?m)^\s*(from|import) (lightkube|httpx2)", *PACKAGES) == {
        "kube/api/client.py",
        "kube/api/quantities.py",
        "kube/injection/container_fields.py",  # only the model of a container
    }


# A module that subscribes to the view itself, and why it is no controller.
SUBSCRIBERS = {
    "cp/runtime/reconciliation/controller.py": "the runtime",
    "cp/runtime/view/background.py": "pauses a computation while a commit is being served",
    "cp/auth/access.py": "a cache that must change together with the view",
    "cp/auth/pod_tokens.py": "wakes the requests that wait for the proxy of their pod",
    "cp/auth/token_watch.py": "ends requests together with the view that revokes their token",
    "cp/pki/certificates/issuer.py": "part of the derivation of xDS",
    "cp/process/worker.py": "the derivation of xDS",
    "cp/process/telemetry/export.py": "ends the span of a commit",
    "cp/proxies/lifecycle/health_checks.py": "streams drive its Reconciler",
    "cp/proxies/lifecycle/registration.py": "streams drive its Reconciler",
    "cp/restore/holds.py": "streams need the present epoch when they open",
    "cp/trail/keeper.py": "counts the revisions of commits, which are no changes of the view",
}


def test_controllers_neither_subscribe_to_the_view_nor_poll_the_leadership() -> None:
    """Declare a Controller instead of writing a loop."""
    paths = (path for package in ("cp", "observe") for path in (ROOT / package).rglob("*.py"))
    texts = {str(path.relative_to(ROOT)): path.read_text() for path in paths}
    assert {name for name, text in texts.items() if "live.subscribe(" in text} == set(SUBSCRIBERS)
    asking = {name for name, text in texts.items() if 'status.role == "leader"' in text}
    # A locked worker runs no components.
    assert asking == {"cp/runtime/reconciliation/leadership.py", "cp/process/locked.py"}


def test_only_the_concurrency_module_waits_for_the_first_completed_task() -> None:
    """Use `race`, `run_all` or `hedge`. (raftstore cannot import them.)"""
    users = [path for path in modules() if re.search("FIRST_(COMPLETED|EXCEPTION)", path.read_text())]
    names = [str(path.relative_to(ROOT)) for path in users]
    assert [name for name in names if not name.startswith(("raftstore/", "chaos/"))] == [
        "mesh/tasks/concurrency.py"
    ]


def test_no_module_keeps_its_own_list_of_policies() -> None:
    """Declare the fact in `PolicyKind`, and use `policies_with`. (Migrating legacy policies names its results.)"""

    def names_in(node: ast.AST) -> set[object]:
        items = node.keys if isinstance(node, ast.Dict) else getattr(node, "elts", ())
        return {item.value for item in items if isinstance(item, ast.Constant)} & POLICY_KINDS.keys()

    offenders = [
        f"{path.relative_to(ROOT)}: {sorted(map(str, names))}"
        for path in modules()
        if not path.is_relative_to(ROOT / "chaos") and "migration" not in path.parts
        if len(POLICY_KINDS.keys() & re.findall(r'"(\w+)"', text := path.read_text())) > 2
        for node in ast.walk(ast.parse(text))
        if len(names := names_in(node)) > 2
    ]
    assert offenders == []


@pytest.mark.slow
def test_yaml_is_read_in_one_place() -> None:
    """PyYAML's own loaders change their meaning between releases, and have no limits."""
    reading = re.compile(r"(safe_|full_|unsafe_)?load|parse|compose|scan|.*Loader")
    paths = [*modules(), *(ROOT / "bench").rglob("*.py"), *(ROOT / "scripts").rglob("*.py")]
    offenders = {
        str(path.relative_to(ROOT))
        for path in paths
        if "yaml" in (text := path.read_text())
        for node in ast.walk(ast.parse(text))
        if (isinstance(node, ast.ImportFrom) and node.module == "yaml")
        or (
            isinstance(node, ast.Attribute) and reading.match(node.attr) and ast.unparse(node.value) == "yaml"
        )
    }
    assert offenders == {"raftmesh_base/yaml_loader.py"}


# An identity: (text that computes it, the module that may contain it). Two computations would drift apart.
RECIPES = {
    "display name": (r"labels\.get\(DISPLAY_NAME\) or (?!labels)", "mesh/resource.py"),
    "zone of a resource": (r'(?<!str\()labels\.get\(ZONE, ""\)', "mesh/resource.py"),
    "namespace": (r"labels\.get\(K8S_NAMESPACE(, \"\")?\)(?! !=)", "mesh/resource.py"),
    "section": (r"or str\([\w.]*(port|\[\"port\"\])\)", "mesh/resource.py"),
    "zone of a zone proxy": (r"\.spec\.zone or", "mesh/proxies/identity.py"),
    "name of a caller": (
        r"(WORKLOAD|\.labels)\) or \w+\.display_name|\.get\(WORKLOAD\) or \w+\.name",
        "mesh/proxies/identity.py",
    ),
    "KRI": (r'f"kri_|\bKri\((?!short_name\(self|NamedTuple)', "mesh/naming.py"),
    "server name": (r'f?"sni\.|\("sni", \w+\.short|\{digest:016x\}\.', "mesh/naming.py"),
    "SPIFFE ID of a service": (r'f"spiffe://\{[\w.]+\}/', "mesh/naming.py"),
    "protocol of an inbound": (r"\.protocol or .*PROTOCOL_TAG", "mesh/kinds/proxies/dataplane_networking.py"),
    "advertised address": (
        r"\.advertised_address or .*\.address",
        "mesh/kinds/proxies/dataplane_networking.py",
    ),
    "mode of a mesh": (r'mesh_services\.mode|get\("meshServices"\)', "mesh/kinds/mesh.py"),
    "feature flag": (r'"feature-[a-z]', "mesh/proxies/capabilities.py"),
    "admin listener": (r"\.free_admin_port", "xds/model/inputs/client.py"),
}


def test_display_names_zones_and_other_identifiers_are_each_derived_in_one_module() -> None:
    texts = {
        str(path.relative_to(ROOT)): path.read_text()
        for path in modules()
        if not path.is_relative_to(ROOT / "chaos")
    }
    found = {
        identity: [name for name, text in texts.items() if re.search(recipe, text)]
        for identity, (recipe, _) in RECIPES.items()
    }
    assert found == {identity: [module] for identity, (_, module) in RECIPES.items()}


@pytest.mark.slow
def test_fixtures_store_only_resources_that_passed_admission() -> None:
    """A fixture that made stored resources itself hid that production never wrote a zone into a Dataplane."""
    of_the_codec = {
        "documents/test_codec.py",
        "test_records.py",
        "test_samples.py",
        "test_conformance_documents.py",
    }
    # What real control planes answered is compared as it is.
    # A hostile peer sends what was never admitted, and copies from other clusters are not admitted again.
    exempt = {
        "chaos/stored_resources.py",
        "tests/support/zones/stores.py",
        "tests/unit/kds/rules/test_containment.py",
        "chaos/zones/expected.py",
    } | {f"tests/unit/mesh/{name}" for name in of_the_codec}
    offenders = [
        name
        for folder in ("tests", "bench", "chaos")
        for path in sorted((ROOT / folder).rglob("*.py"))
        if (name := str(path.relative_to(ROOT))) not in exempt
        and re.search(r"encode_value|View\.of", text := path.read_text())
        and _stores_unadmitted(ast.parse(text))
    ]
    assert offenders == []


def _stores_unadmitted(module: ast.Module) -> bool:
    """Whether it encodes resources for a log, or fills a View with documents that were only decoded."""
    return any(
        (isinstance(node, ast.alias) and node.name == "encode_value")
        or (
            isinstance(node, ast.Call)
            and ast.unparse(node.func) == "View.of"
            and "decode(" in ast.unparse(node)
        )
        for node in ast.walk(module)
    )


def _modules_with(pattern: str, *folders: str) -> set[str]:
    paths = (path for folder in folders for path in (ROOT / folder).rglob("*.py"))
    return {str(path.relative_to(ROOT)) for path in paths if re.search(pattern, path.read_text())}


def test_the_api_has_only_declared_routes() -> None:
    """A route that is added in another way would have no right and no description."""
    adding = (
        r"web\.(get|put|post|delete|route|RouteDef|RouteTableDef)\b|\.add_(routes?|get|put|post|delete)\("
    )
    assert _modules_with(adding, "cp/api", "observe") == {"cp/api/app.py"}


def test_only_the_fetch_module_sends_outgoing_http_requests() -> None:
    """cp/net/fetch.py has the limits, and follows no redirect."""
    sending = r"ClientSession\(|\bsession\.(get|post|put|request)\(|urlopen\("
    assert _modules_with(sending, "cp", "observe", "kds", "xds") == {"cp/net/fetch.py"}


def test_every_module_with_grpc_keepalives_sets_the_http2_ping_timeout() -> None:
    """Otherwise a dead peer is noticed a minute late (tests/findings/grpcio-keepalive-timeout-has-no-effect.sh)."""
    texts = [text for path in modules() if '("grpc.keepalive_timeout_ms"' in (text := path.read_text())]
    assert texts and all('("grpc.http2.ping_timeout_ms"' in text for text in texts)


def test_envoys_counters_of_failures_are_interpreted_in_one_place() -> None:
    """With a table each, the page and `doctor` would disagree."""
    counter = r"upstream_cx_connect_fail|rbac\\?\.denied|fail_verify_no_cert"
    scripts = {path.name for path in (ROOT / "cp/ui").rglob("*.js") if re.search(counter, path.read_text())}
    assert _modules_with(counter, "mesh", "cp", "observe", "raftmesh") | scripts == {
        "mesh/analysis/counters.py"
    }


def test_settings_are_loaded_in_one_place() -> None:
    """The precedence of the two prefixes, and the conversion of variables, are in the loader."""
    prefixes = r'"KUMA_?", "RAFTMESH|"RAFTMESH_?", "KUMA|environ\.get\(f?"KUMA_'
    assert _modules_with(prefixes, "mesh", "cp", "observe", "dp", "raftmesh") == {"mesh/formats/settings.py"}


def test_one_module_launches_replicas() -> None:
    """Use `MeshHarness`, or else `replica_process`."""
    launching = r'"cp",\s+"run"'
    folders = ("raftmesh/demo", "chaos", "bench", "scripts", "tests")
    assert _modules_with(launching, *folders) == {"raftmesh/demo/launcher.py"}


def test_only_the_harness_creates_namespaces() -> None:
    """Use the marker `isolated`, or else `chaos.harness.isolation.unshared`."""
    creating = r'"unshare",\s+"--|exec unshare -|"netns",\s+"add"'
    users = _modules_with(creating, "chaos", "bench", "scripts", "tests")
    outside = {name for name in users if not name.startswith("chaos/harness/")}
    assert outside == {str(Path(__file__).relative_to(ROOT))}


def test_only_benchmark_tests_import_the_bench_package() -> None:
    """What tests and benchmarks share belongs in chaos/."""
    importers = _modules_with(r"(?m)^ *(from|import) bench\b", "tests")
    assert {name for name in importers if Path(name).parts[2:3] != ("bench",)} == set()


def test_shared_test_code_imports_no_test_suite() -> None:
    importing = r"(?m)^ *(from tests import |(from|import) tests\.)(?!support\b)"
    assert _modules_with(importing, "tests/support") == set()
