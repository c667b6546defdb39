"""`raftmesh compose`: add the mesh to a Docker Compose application, and test it under faults."""

from __future__ import annotations

import asyncio
import contextlib
import os
import shlex
import signal
import sys
import textwrap
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import click

from raftmesh.cli.command import group, name_of
from raftmesh.cli.errors import CommandError
from raftmesh.cli.output import narration, show, warn
from raftmesh.cli.parameters import LIFETIME, PATH, Parsed, exclusive, flag, output_option, pass_flags
from raftmesh.cli.tables import table
from raftmesh.compose import scenarios
from raftmesh.compose.application import Application, Choices, ServicePort, analyze, parse_service_port
from raftmesh.compose.deployment import Deployment, Interrupted
from raftmesh.compose.docker_api import Engine, EngineError
from raftmesh.compose.errors import ComposeError
from raftmesh.compose.image import DEFAULT_BASE, build_image
from raftmesh.compose.overlay import HEADER, Overlay
from raftmesh.compose.project import Project, engine_socket, find_project
from raftmesh.compose.scenarios import Check, Result

CANNOT_TEST = 2
INTERRUPTED = 130
_SERVICE_PORT = Parsed("service:port", parse_service_port, None)


@group()
def compose() -> None:
    """Add the mesh to your Docker Compose application, and test it under faults."""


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


@dataclass(frozen=True)
class InitFlags:
    """The flags of `raftmesh compose init`."""

    ports: Sequence[ServicePort] = flag(
        "--port",
        type=_SERVICE_PORT,
        multiple=True,
        help="declare a port, or its protocol: api:8000/http; can be repeated",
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
    """Write compose.raftmesh.yaml, which adds three replicas, sidecars and mTLS.

    Host names, images and published ports stay. Missing images are pulled or built, to read their ports.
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
        ports = [f"{port}/{protocol}" for port, protocol in sorted(service.ports.items())]
        callers = [
            caller.name
            for caller in application.services
            if caller is not service and service.names_for(caller)
        ]
        rows.append((service.name, ", ".join(ports) or "-", ", ".join(callers) if ports and callers else "-"))
    files = [str(path) for path in (*project.files, project.overlay_path)]
    ports_by_service = {service.name: sorted(service.ports) for service in application.services}
    show(
        output,
        {"files": files, "ports": ports_by_service, "warnings": application.warnings},
        table(("SERVICE", "PORTS WITH MTLS", "CALLERS"), rows),
        "Other TCP ports are closed between services; to open one, add --port SERVICE:PORT.",
        f"Wrote {project.overlay_path}. To start the application with it:",
        f"  export COMPOSE_FILE={shlex.quote(os.pathsep.join(files))}",
        f"  {shlex.join(['docker', 'compose', *project.flags, 'down'])}",
        f"  {shlex.join(['docker', 'compose', *project.flags, 'up', '--detach'])}",
    )


def _write_overlay(project: Project, flags: InitFlags) -> Application:
    path = project.overlay_path
    if path.exists() and not path.read_text().startswith(HEADER):
        raise ComposeError(f"{path}: was not written by this command; rename or delete it")
    config = project.config()
    choices = Choices(flags.ports, flags.excluded, flags.plaintext)
    application = analyze(config, partial(project.image_config, config), choices)
    image = flags.image or build_image(flags.base_image or DEFAULT_BASE)
    overlay = Overlay(application.services, image, project.files[0].name, flags.api_port)
    text = overlay.render(_command_line())
    overlay.check_instances(project.config(text)["services"])
    path.write_text(text)
    return application


def _command_line() -> str:
    """Return the running command with the flags that it was given."""
    context = click.get_current_context()
    words = context.command_path.split()
    for param in context.command.params:
        if context.get_parameter_source(param.name) is click.ParameterSource.COMMANDLINE:
            given = context.params[param.name]
            words += [f"{name_of(param)}={value}" for value in (given if param.multiple else [given])]
    return shlex.join(words)


@dataclass(frozen=True)
class ScenarioFlags:
    """The flags of `raftmesh compose test`."""

    names: Sequence[str] = flag(
        "--scenario",
        multiple=True,
        metavar="NAME[:SERVICE]",
        help=f"one of {', '.join(scenarios.SCENARIOS)}; can be repeated (default: all but the last)",
    )
    duration_s: float = flag(
        "--duration", type=LIFETIME, default="10s", help="how long a control plane fault lasts (default: 10s)"
    )
    check_timeout_s: float = flag(
        "--check-timeout", type=LIFETIME, default="10s", help="how long one check may take (default: 10s)"
    )
    recovery_timeout_s: float = flag(
        "--recovery-timeout",
        type=LIFETIME,
        default="1m",
        help="how long a container may take to recover (default: 1m)",
    )


@compose.command("test")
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
    """Repeat your check while replicas and sidecars fail, and report the results.

    The exit status is 0 if all scenarios passed, 1 if one failed, and 2 if the application could not be tested.
    """
    results: list[Result] = []
    status = 0
    try:
        project = selection.project_name or selection.project().config()["name"]
        with narration(output):
            asyncio.run(_run_scenarios(project, Check(command, flags.check_timeout_s), flags, results))
    except Interrupted:
        status = INTERRUPTED
    except (ComposeError, EngineError, OSError) as error:
        print(f"Error: {error}", file=sys.stderr)
        status = CANNOT_TEST
    failed = sum(bool(result.problem) for result in results)
    if results:
        show(
            output,
            results,
            f"{len(results) - failed} passed, {failed} failed{'; the run is incomplete' if status else ''}",
        )
    return 1 if failed else status


async def _run_scenarios(project: str, check: Check, flags: ScenarioFlags, results: list[Result]) -> None:
    async with Engine(engine_socket()) as engine:
        deployment = Deployment(engine, project, flags.recovery_timeout_s)
        await deployment.find()
        selected = scenarios.select_scenarios(deployment, flags.names or scenarios.DEFAULT_SCENARIOS)
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            if signal.getsignal(number) is not signal.SIG_IGN:
                asyncio.get_running_loop().add_signal_handler(number, _interrupt, deployment)
        width = max(len(scenario.name) for scenario in selected)
        await scenarios.require_working(deployment, check)
        print(f"{'SCENARIO':{width}}   RESULT   CHECKS   FAILED   OUTAGE", flush=True)
        try:
            for scenario in selected:
                # The remains of one failure must not be blamed on the next scenario.
                if results and results[-1].problem:
                    await scenarios.require_working(deployment, check)
                results.append(await scenarios.run_scenario(deployment, scenario, check, flags.duration_s))
                _print_result(results[-1], width)
        finally:
            await deployment.restore()


def _interrupt(deployment: Deployment) -> None:
    deployment.is_interrupted = True
    with contextlib.suppress(OSError):  # The terminal may be gone.
        print("Interrupted; restoring the application.", file=sys.stderr)


def _print_result(result: Result, width: int) -> None:
    verdict = "FAILED" if result.problem else "passed"
    outage = f"{result.outage_seconds:.1f} s" if result.failed_checks else "-"
    print(
        f"{result.scenario:{width}}   {verdict}   {result.checks:<6}   {result.failed_checks:<6}   {outage}"
    )
    if result.problem:
        print(textwrap.indent(f"{result.problem}\n{result.last_failure}".strip(), "  "))
    sys.stdout.flush()
