"""Command lines as scripts for kumactl and kuma-dp have them."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from dp.control_plane import bootstrap_request
from dp.errors import BadInput
from dp.options import Options
from raftmesh.cli import main
from raftmesh.cli.kuma.arguments import Refused, translate
from raftmesh.cli.operations.generate import _tags
from raftmesh.cli.processes.dp import options_from
from raftmesh.cli.processes.dp_flags import RunFlags
from raftmesh.cli.processes.dp_variables import with_variables
from tests.support.cli.arguments import parse_flags


@pytest.mark.parametrize(
    ("given", "meant"),
    [
        ("", "--help"),
        ("help get", "get --help"),
        ("dp help run", "dp run --help"),
        ("--version", "--version"),
        ("--context", "--context"),
        ("-m a get dataplanes -mb", "get dataplanes --mesh=a --mesh=b"),
        ("--no-config --cp-address u get dataplane n", "get dataplane n --cp-address u --no-config"),
        ("--context=c -m m history x", "history x --context=c -m m"),
        ("-m m get accessroles -o=json", "get accessroles -m m --output=json"),
        ("inspect dataplane -m m n --config-dump", "inspect dataplane n --mesh=m --type=config-dump"),
        ("delete --mesh m meshtimeout -- -m", "delete meshtimeout --mesh=m -- -m"),
        ("export -ap all", "export --include-admin --profile=all"),
        ("apply --dry-run --dry-run=false -f -", "apply --file=-"),
        (
            "dp --log-level off run -v a=1,2,b=3",
            "dp run --log-level=off --dataplane-var=a=1,2 --dataplane-var=b=3",
        ),
        ("dp run --dns-enabled=0 --dns-coredns-port 53", "dp run --dns-enabled=false --dns-port=53"),
        ("install transparent-proxy --config-file a,b", "install transparent-proxy --config=a --config=b"),
    ],
)
def test_translation(given: str, meant: str) -> None:
    assert translate(given.split(), {}) == (meant.split(), [])


def test_a_switch_takes_only_booleans() -> None:
    with pytest.raises(Refused, match="--dry-run: 'no' must be true or false"):
        translate(["apply", "--dry-run=no"], {})


def test_a_tag_of_a_token_may_have_several_values() -> None:
    assert _tags(["kuma.io/service=web,web-admin", "a=1", "a=2"]) == {
        "kuma.io/service": ["web", "web-admin"],
        "a": ["1", "2"],
    }


def test_the_file_of_contexts_may_be_named_anywhere(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    flag = ["--config-file", str(tmp_path / "config")]
    add = ["config", "control-planes", "add", "--name", "far", "--address", "http://far:5681", "--skip-check"]
    assert main([*add, *flag]) == 0
    for arguments in ([*flag, "config", "view"], ["config", *flag, "view", "--context", "c"]):
        capsys.readouterr()
        assert main(arguments) == 0
        printed = capsys.readouterr()
        assert "http://far:5681" in printed.out
    assert printed.err.startswith("Warning: --context: has no effect: ")


def test_a_dry_run_uninstalls_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(
        "raftmesh.cli.processes.transparent_proxy.uninstall", lambda settings: pytest.fail("removed")
    )
    assert main(["uninstall", "transparent-proxy", "--dry-run"]) == 0


def test_lint_names_the_missing_variable(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (file := tmp_path / "mesh.yaml").write_text("type: Mesh\nname: {{ NAME }}\n")
    assert main(["lint", "-f", str(file)]) == 1
    assert "no value for {{ NAME }}; set -v NAME=VALUE" in capsys.readouterr().err
    assert main(["lint", "-f", str(file), "-v", "OTHER=1"]) == 1
    assert "no value for {{ NAME }}" in capsys.readouterr().err


def options(*flags: str) -> Options:
    return with_variables(options_from(parse_flags(RunFlags, "dp", "run", "--name", "web", *flags)))


def test_variables_reach_the_control_plane(monkeypatch: pytest.MonkeyPatch) -> None:
    variables = {
        "RUNTIME_STRICT_INBOUND_PORTS_ENABLED": "false",
        "RUNTIME_UNIFIED_RESOURCE_NAMING_ENABLED": "1",
        "RUNTIME_DYNAMIC_SYSTEM_CA_PATH": __file__,
        "RUNTIME_IPV6_ENABLED": "false",
        "RESOURCES_MAX_MEMORY_BYTES": "1000000",
    }
    for name, value in variables.items():
        monkeypatch.setenv(f"KUMA_DATAPLANE_{name}", value)
    request = bootstrap_request(options("--bind-outbounds"), "cp", "1.40.2")
    assert {"feature-unified-resource-naming", "feature-bind-outbounds"} <= set(request["features"])
    assert "feature-strict-inbound-ports" not in request["features"]
    assert (request["systemCaPath"], request["ipv6Enabled"]) == (__file__, False)
    assert request["resources"] == {"maxHeapSizeBytes": 1_000_000}
    monkeypatch.setenv("KUMA_DATAPLANE_RUNTIME_IPV6_ENABLED", "no")
    with pytest.raises(
        BadInput, match="KUMA_DATAPLANE_RUNTIME_IPV6_ENABLED: 'no' is not allowed; allowed: true, false"
    ):
        options()


def test_a_flag_turns_off_what_a_variable_turned_on(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("KUMA_CONTROL_PLANE_TLS_SKIP_VERIFY", "T")
    monkeypatch.setenv("KUMA_DNS_ENABLED", "False")
    assert (options().skip_verify, options().dns_port) == (True, 0)
    assert not options("--skip-verify=false").skip_verify


@pytest.mark.slow
@pytest.mark.process
@pytest.mark.parametrize(("level", "is_logged"), [("info", True), ("off", False)])
def test_the_runner_logs_to_a_file(tmp_path: Path, level: str, is_logged: bool) -> None:
    log = tmp_path / "logs" / "dp.log"
    command = [
        sys.executable,
        "-P",
        "-m",
        "raftmesh.cli",
        "dp",
        "--log-level",
        level,
        "run",
        f"--log-output-path={log}",
    ]
    done = subprocess.run(
        command, env={"KUMA_DATAPLANE_UNKNOWN": "1"}, capture_output=True, text=True, timeout=60
    )
    assert done.stderr.startswith("Error: --name: required")
    assert ("WARNING KUMA_DATAPLANE_UNKNOWN" in log.read_text()) == is_logged
