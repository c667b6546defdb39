"""`raftmesh compose`: add the mesh to a Docker Compose application, and test it under faults."""

import asyncio
import contextlib
import os
import shlex
import sys
import textwrap
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import click

from raftmesh.cli.command import group, name_of
from raftmesh.cli.consent import require_consent
from raftmesh.cli.errors import CommandError, HarmfulWrite
from raftmesh.cli.output import discard_output, narration, show, warn
from raftmesh.cli.parameters import PATH, Parsed, exclusive, flag, lifetime, output_option, pass_flags
from raftmesh.cli.tables import fit_table, table
from raftmesh.compose.application import Application, Choices, ServicePort, analyze, parse_service_port
from raftmesh.compose.errors import ComposeError
from raftmesh.compose.image import DEFAULT_BASE, build_image
from raftmesh.compose.overlay import HEADER, Overlay
from raftmesh.compose.project import (
    Project,
    find_project,
    require_compose,
    require_replica_count,
    running_project,
)
from raftmesh.compose.resilience import reports, session, verdict
from raftmesh.compose.resilience.commands import Command
from raftmesh.compose.resilience.results import Report
from raftmesh.compose.resilience.settings import FIRST_CHECK_TIMEOUT_S, Settings
from raftmesh_api.transport.user_files import read_text

_SERVICE_PORT = Parsed("service:port", parse_service_port, None)
# A usage error, because the exit status 1 means that the test has a finding.
_LIFETIME = lifetime(None)


@group()
def compose() -> None:
    """Test your Docker Compose application under faults, and add the mesh to it."""


@dataclass(frozen=True)
class ProjectFlags:
    """The flags of `docker compose` that select a project."""

    files: Sequence[Path] = flag(
        "-f",
        "--file",
        type=PATH,
        multiple=True,
        help="a Compose file; can be repeated (default: as for Compose)",
    )
    project_name: str = flag("-p", "--project-name", default="", help="the project (default: as for Compose)")
    env_files: Sequence[Path] = flag(
        "--env-file", type=PATH, multiple=True, help="a file of variables, instead of .env"
    )

    def project(self) -> Project:
        """Return the selected project. Raises ComposeError."""
        flags = [f"--env-file={path}" for path in self.env_files]
        if self.project_name:
            flags.append(f"--project-name={self.project_name}")
        return find_project(self.files, flags)

    def name(self) -> str:
        """Return the name of the selected project, also without a suitable Compose. Raises ComposeError."""
        if self.project_name:
            return self.project_name
        try:
            require_compose()
        except ComposeError:
            name = os.environ.get("COMPOSE_PROJECT_NAME") or running_project()
            if self.files or self.env_files or not name:
                raise ComposeError(
                    "the project is not known; start it, and name it with --project-name"
                ) from None
            return name
        return str(self.project().config()["name"])


@dataclass(frozen=True)
class InitFlags:
    """The flags of `raftmesh compose init`."""

    ports: Sequence[ServicePort] = flag(
        "--port",
        type=_SERVICE_PORT,
        multiple=True,
        help="set the protocol of a port: api:8000/http; can be repeated",
    )
    excluded: Sequence[str] = flag(
        "--exclude",
        multiple=True,
        metavar="SERVICE",
        help="leave a service outside the mesh; can be repeated",
    )
    plaintext: Sequence[ServicePort] = flag(
        "--allow-plaintext",
        type=_SERVICE_PORT,
        multiple=True,
        help="let containers outside the mesh call this port; can be repeated",
    )
    replicas: str = flag(
        "--replicas",
        type=click.Choice(["1", "3"]),
        default="1",
        help="the number of control plane replicas (default: 1)",
    )
    api_port: int | None = flag(
        "--api-port",
        type=click.IntRange(1, 65535),
        metavar="PORT",
        help="publish the API and the web UI at this port of 127.0.0.1",
    )
    image: str = flag("--image", default="", help="a raftmesh image of this version (default: one is built)")
    base_image: str = flag(
        "--base-image",
        default="",
        envvar="RAFTMESH_BASE",
        help="build on this Debian image, which needs this version of Python (default: python:X.Y-slim)",
    )


@compose.command()
@pass_flags(ProjectFlags, "selection")
@pass_flags(InitFlags)
@output_option()
def init(selection: ProjectFlags, flags: InitFlags, output: str) -> None:
    """Write compose.raftmesh.yaml, which adds a control plane, sidecars and mTLS.

    Host names, addresses, ports and images stay. Missing images are pulled or built, to read their ports.
    """
    # A flag takes precedence over the environment.
    if click.get_current_context().get_parameter_source("base_image") is click.ParameterSource.COMMANDLINE:
        exclusive({"--image": flags.image, "--base-image": flags.base_image})
    try:
        project = selection.project()
        application = _write_overlay(project, flags)
    except (ComposeError, OSError) as error:
        raise CommandError(str(error)) from None
    for warning in application.warnings:
        warn(warning)

    rows = []
    for service in application.services:
        ports = [
            f"{port}/{protocol}" for port, protocol in sorted(service.ports.items()) if protocol != "tcp"
        ]
        rows.append((service.name, ", ".join(service.networks), ", ".join(ports) or "-"))
    files = [str(path) for path in (*project.files, project.overlay_path)]
    ports_by_service = {service.name: sorted(service.ports) for service in application.services}
    show(
        output,
        {"files": files, "ports": ports_by_service, "warnings": application.warnings},
        table(("SERVICE", "NETWORKS", "HTTP PORTS"), rows),
        "All TCP ports have mTLS. For HTTP policies at a further port, add --port SERVICE:PORT/http.",
        f"Wrote {project.overlay_path}. To start the application with it:",
        f"  export COMPOSE_FILE={shlex.quote(os.pathsep.join(files))}",
        f"  {shlex.join(['docker', 'compose', *project.flags, 'down'])}",
        f"  {shlex.join(['docker', 'compose', *project.flags, 'up', '--detach'])}",
    )


def _write_overlay(project: Project, flags: InitFlags) -> Application:
    path = project.overlay_path
    if path.exists() and not read_text(path, str(path), ComposeError).replace("\r", "").startswith(HEADER):
        raise ComposeError(f"{path}: was not written by this command; rename or delete it")
    config = project.config()
    require_replica_count(config["name"], int(flags.replicas))
    choices = Choices(flags.ports, flags.excluded, flags.plaintext)
    application = analyze(config, partial(project.image_config, config), choices)
    image = flags.image or build_image(flags.base_image or DEFAULT_BASE)
    is_scaled = any(len(service.instances) > 1 for service in application.services)
    overlay = Overlay(
        application.services,
        image,
        service_files=project.service_files() if is_scaled else {},
        replica_count=int(flags.replicas),
        is_image_local=not flags.image,
        api_port=flags.api_port,
    )
    text = overlay.render(_command_line())
    try:
        merged = project.config(text)
    except ComposeError as error:
        if "cannot extend service" not in str(error):
            raise
        remedy = (
            "A service with replicas cannot come from `include`; name its file with --file, or use --exclude."
        )
        raise ComposeError(f"{error}\n{remedy}") from None
    overlay.check_instances(merged["services"])
    path.write_text(text)
    return application


def _command_line(*omitted: str) -> str:
    """Return the running command with the flags that it was given, except the omitted ones."""
    context = click.get_current_context()
    words = context.command_path.split()
    for param in context.command.params:
        is_given = context.get_parameter_source(param.name) is click.ParameterSource.COMMANDLINE
        if not is_given or not isinstance(param, click.Option) or name_of(param) in omitted:
            continue
        given = context.params[param.name]
        if param.is_flag:
            words.append(name_of(param))
        elif param.type is _LIFETIME:
            words += [name_of(param), f"{given:g}s"]
        else:
            words += [f"{name_of(param)}={value}" for value in (given if param.multiple else [given])]
    return shlex.join(words)


@dataclass(frozen=True)
class ScenarioFlags:
    """The flags of `raftmesh compose test`."""

    verify: str | None = flag(
        "--verify",
        metavar="COMMAND",
        help="a shell command that succeeds if the data is right; it is repeated after each fault",
    )
    verify_delay_s: float | None = flag(
        "--verify-delay",
        type=_LIFETIME,
        help="the delay before each verification, so that late retries can finish",
    )
    reset: str | None = flag(
        "--reset",
        metavar="COMMAND",
        help="a shell command that repairs or clears the data; it runs first, and after damage",
    )
    patterns: Sequence[str] = flag(
        "--scenario",
        multiple=True,
        metavar="NAME",
        help="run only these: kill, kill:db or '*:db'; can be repeated",
    )
    excluded: Sequence[str] = flag(
        "--exclude",
        multiple=True,
        metavar="SERVICE",
        help="inject no faults into this service or its calls; can be repeated",
    )
    optional: Sequence[str] = flag(
        "--optional",
        multiple=True,
        metavar="SERVICE",
        help="report it if the check fails without this service; can be repeated",
    )
    is_serial: bool = flag(
        "--serial", is_flag=True, help="run one check at a time, because it cannot run beside itself"
    )
    control_plane: bool = flag(
        "--control-plane", is_flag=True, help="inject faults into the overlay's replicas and sidecars instead"
    )
    dry_run: bool = flag(
        "--dry-run", is_flag=True, help="run the check, and list the scenarios without injecting a fault"
    )
    yes: bool = flag("-y", "--yes", is_flag=True, help="kill containers with writable volumes without asking")
    duration_s: float | None = flag(
        "--duration",
        type=_LIFETIME,
        help="the minimum duration of each fault (default: 2s; 10s with --control-plane)",
    )
    latency_s: float = flag(
        "--latency",
        type=_LIFETIME,
        default="500ms",
        help="the delay of a slow call's responses (default: 500ms)",
    )
    call_timeout_s: float | None = flag(
        "--call-timeout",
        type=_LIFETIME,
        help="the longest acceptable wait for a response, a failover or a new address (default: 10s, or more if slow)",
    )
    check_timeout_s: float | None = flag(
        "--check-timeout",
        type=_LIFETIME,
        help="the time after which a check is ended (default: derived from its usual duration)",
    )
    recovery_timeout_s: float | None = flag(
        "--recovery-timeout",
        type=_LIFETIME,
        help="how long the check, and then the data, may take to recover (default: 30s, or more for a long check)",
    )
    accepted: Path | None = flag(
        "--accepted",
        type=PATH,
        help="a file of accepted results; only a new finding or a worse effect fails the test",
    )
    update_accepted: bool = flag(
        "--update-accepted", is_flag=True, help="write the results of this run to the file of --accepted"
    )
    report_dir: Path = flag(
        "--report-dir",
        type=PATH,
        default="raftmesh-report",
        help="the directory for JSON, JUnit and HTML (default: raftmesh-report)",
    )
    base_image: str = flag(
        "--base-image",
        default="",
        envvar="RAFTMESH_BASE",
        help="build the fault injector on this Debian image (default: python:X.Y-slim)",
    )

    def validate(self) -> None:
        """Raise ComposeError for flags that would be ignored, or would only fail after the test."""
        for name, script in {"--verify": self.verify, "--reset": self.reset}.items():
            if script is not None and not script.strip():
                raise ComposeError(f"{name}: is empty; give a shell command, or omit the flag")
        if self.verify_delay_s and not self.verify:
            raise ComposeError("--verify-delay: has nothing to delay; add --verify")
        directories = {} if self.dry_run else {"--report-dir": self.report_dir}
        if self.update_accepted:
            if self.accepted is None:
                raise ComposeError("--update-accepted: has no file to write; name it with --accepted")
            directories["--accepted"] = self.accepted.parent
        for name, directory in directories.items():
            with contextlib.suppress(OSError):
                directory.mkdir(parents=True)
            if not (directory.is_dir() and os.access(directory, os.W_OK)):
                raise ComposeError(f"{name}: {directory} is not a writable directory; choose another place")

    def settings(self, check: Sequence[str]) -> Settings:
        """Return the commands, scenarios and limits of the test."""

        def shell_command(script: str | None) -> Command | None:
            return (
                Command(["sh", "-c", script], FIRST_CHECK_TIMEOUT_S, "--recovery-timeout") if script else None
            )

        return Settings(
            check=Command(check, FIRST_CHECK_TIMEOUT_S, "--check-timeout"),
            verify=shell_command(self.verify),
            reset=shell_command(self.reset),
            duration_s=self.duration_s or (10.0 if self.control_plane else 2.0),
            latency_s=self.latency_s,
            call_timeout_s=self.call_timeout_s,
            check_timeout_s=self.check_timeout_s,
            recovery_timeout_s=self.recovery_timeout_s,
            verify_delay_s=self.verify_delay_s or 0.0,
            excluded=self.excluded,
            optional=self.optional,
            is_serial=self.is_serial,
            patterns=self.patterns,
            tests_control_plane=self.control_plane,
            base_image=self.base_image or DEFAULT_BASE,
            is_dry_run=self.dry_run,
        )


@compose.command("test", context_settings={"allow_interspersed_args": False})
@click.argument(
    "command",
    metavar="CHECK...",
    nargs=-1,
    required=True,
    help="after `--`: a command that succeeds if the application works",
)
@pass_flags(ProjectFlags, "selection")
@pass_flags(ScenarioFlags)
@output_option()
def run_test(command: Sequence[str], selection: ProjectFlags, flags: ScenarioFlags, output: str) -> int:
    """Inject faults into a running project's calls and services, and report its weaknesses.

    It needs no overlay. The exit status is 1 if there is a finding that is not accepted. Otherwise, it is 2 if
    something could not be tested. It kills containers: if they have writable volumes, it needs a confirmation, or --yes
    in a script.
    """
    exclusive({"--dry-run": flags.dry_run, "--update-accepted": flags.update_accepted})
    try:
        report = _test(command, selection.name(), flags, output)
    except (CommandError, ComposeError, OSError) as error:
        report = Report(error=str(error))
        verdict.conclude(report)
        if isinstance(error, HarmfulWrite):
            report.exit_status = error.exit_code
    for warning in report.warnings:
        warn(warning)
    if report.error and report.error != verdict.INTERRUPTED:
        print(f"Error: {report.error}", file=sys.stderr)
    try:
        show(output, report, *(_report_lines(report, flags.report_dir) if report.results else ()))
        sys.stdout.flush()
    except BrokenPipeError:
        # The exit status must remain the result of the test.
        discard_output()
    return report.exit_status


def _test(check: Sequence[str], project: str, flags: ScenarioFlags, output: str) -> Report:
    flags.validate()
    accepted = {}
    if flags.accepted and (flags.accepted.exists() or not flags.update_accepted):
        accepted = reports.read_accepted(flags.accepted)
    if not flags.dry_run:
        # A killed run must leave no earlier success behind.
        unfinished = Report(project, error="it is still running, or has ended without results")
        verdict.conclude(unfinished)
        reports.write_reports(unfinished, flags.report_dir)
    _confirm_volumes(project, flags)
    with narration(output):
        report = asyncio.run(session.run_test(project, flags.settings(check)))
    if flags.dry_run:
        verdict.conclude(report)
        return report

    if flags.update_accepted:
        verdict.judge(report, {}, flags.optional)
        accepted = verdict.accept(report.results, accepted)
    verdict.judge(report, accepted, flags.optional)
    tested = {result.scenario for result in report.results}
    for name in sorted(tested - accepted.keys()) if accepted else ():
        report.warnings.append(f"{name} has no accepted result; add it with --update-accepted")
    if not (flags.patterns or flags.excluded or flags.control_plane or report.error):
        for name in sorted(accepted.keys() - tested):
            report.warnings.append(
                f"{name} has an accepted result, but was not run; check that, and delete it"
            )
    _add_repeat_commands(report, check)
    report.results = reports.worst_first(report)
    reports.write_reports(report, flags.report_dir)
    if flags.accepted and flags.update_accepted and report.results:
        reports.write_accepted(flags.accepted, accepted)
    return report


def _confirm_volumes(project: str, flags: ScenarioFlags) -> None:
    """Name the volumes that a kill may damage, and require consent. Raises CommandError and ComposeError."""
    volumes = asyncio.run(session.volumes_at_risk(project, flags.excluded))
    if not volumes:
        return
    lines = [f"  {container}: {', '.join(mounts)}" for container, mounts in volumes.items()]
    print(
        "The test may kill these containers, which can damage their volumes:",
        *lines,
        sep="\n",
        file=sys.stderr,
    )
    if not (flags.yes or flags.dry_run):
        require_consent(
            "Can you afford to lose that data?",
            "the test can damage the volumes above, so it has not started. If you can afford to lose their data, add "
            "--yes; or spare a service with --exclude",
        )


def _add_repeat_commands(report: Report, check: Sequence[str]) -> None:
    command = _command_line("--yes", "--scenario", "--output", "--report-dir", "--update-accepted")

    def repeat(scenarios: Sequence[str]) -> str:
        selection = " ".join(f"--scenario {name}" for name in scenarios)
        return f"{command} {selection} -- {shlex.join(check)}".encode(errors="replace").decode()

    for result in report.results:
        result.repeat = repeat([result.scenario])
    for finding in (*report.findings, *report.notes):
        finding.repeat = repeat(finding.essential_scenarios)


def _report_lines(report: Report, directory: Path) -> list[str]:
    lines = [""]
    for number, finding in enumerate(report.findings, 1):
        if finding.is_accepted:
            lines += [f"{number}. Accepted: {finding.title}", ""]
        else:
            lines += [f"{number}. {finding.title}", *reports.finding_lines(finding), ""]
    for note in report.notes:
        lines += [f"Note: {note.title}", *reports.finding_lines(note), ""]
    rows = [reports.cells(result, report) for result in report.results]
    lines += [fit_table(reports.COLUMNS, rows, reports.WIDTH, spare=()), ""]
    lines.append(f"Wrote {directory / 'report.html'}, with results.json and junit.xml beside it.")
    *notes, last = reports.summary(report)
    return [*lines, *(textwrap.fill(note, reports.WIDTH, break_on_hyphens=False) for note in notes), last]
