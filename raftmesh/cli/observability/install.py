"""`raftmesh install observability`: writes files, and changes nothing else. Needs no control plane."""

from __future__ import annotations

import argparse
import re
import shlex
import sys
from collections.abc import Mapping
from pathlib import Path

from raftmesh.cli.errors import CommandError

DIAGNOSTICS_PORT, DISCOVERY_PORT, OTLP_PORT = 5680, 5676, 4317
_ADDRESS = re.compile(r"(\[[0-9a-fA-F:.]+\]|[\w.-]+)(?::([0-9]{1,5}))?", re.ASCII)
_NEXT = """
Next:
  raftmesh apply -f {0}/meshmetric.yaml    # proxies publish their metrics, on port 5670
  prometheus --config.file {0}/prometheus/prometheus.yaml
  sudo cp -r {0}/grafana/provisioning /etc/grafana/ && sudo systemctl restart grafana-server
  otelcol --config {0}/otel-collector.yaml
A Prometheus on another machine needs diagnostics.interface in the settings of each replica.
For OTLP, set tracing.openTelemetry.endpoint and metrics.openTelemetry.endpoint there."""


def add_to(actions: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    """Add `observability` to the actions of `install`."""
    parser = actions.add_parser("observability", help="write files for Prometheus, Grafana and OpenTelemetry")
    add = parser.add_argument
    add("--dir", default="observability", help="where to write them (default: observability)")
    add(
        "--replica",
        action="append",
        default=[],
        metavar="HOST[:PORT]",
        help="the diagnostics port of a replica; repeat for each (default: 127.0.0.1:5680)",
    )
    proxies = parser.add_mutually_exclusive_group().add_argument
    proxies(
        "--discovery",
        action="append",
        default=[],
        metavar="URL",
        help="where Prometheus finds proxies (default: port 5676 of each replica)",
    )
    proxies("--no-proxies", action="store_true", help="scrape only replicas, as for a global control plane")
    add("--name", default="default", help="the label control_plane, e.g. the zone (default: default)")
    add("-m", "--mesh", default="default", help="of the MeshMetric (default: default)")
    add(
        "--prometheus-url",
        default="http://localhost:9090",
        metavar="URL",
        help="where Grafana finds Prometheus",
    )
    add("--collector-address", default="127.0.0.1", metavar="HOST[:PORT]", help="where the collector listens")
    add("--otlp-backend", default="", metavar="URL", help="where it forwards to, by gRPC (default: its log)")
    add("--overwrite", action="store_true", help="replace files that exist with other contents")
    parser.set_defaults(handler=install)


def install(args: argparse.Namespace) -> int:
    """Imports are late: `install transparent-proxy` shares the parser, and runs at each start of a proxy."""
    from raftmesh.cli.observability.files import Setup, contents

    try:
        replicas = [_address("--replica", each, DIAGNOSTICS_PORT) for each in args.replica or ["127.0.0.1"]]
        discovery = args.discovery or [
            f"http://{each.rpartition(':')[0]}:{DISCOVERY_PORT}" for each in replicas
        ]
        setup = Setup(
            directory=Path(args.dir).resolve(),
            name=_name("--name", args.name),
            mesh=_name("--mesh", args.mesh),
            replicas=replicas,
            discovery=[]
            if args.no_proxies
            else [_url("--discovery", each) for each in dict.fromkeys(discovery)],
            prometheus_url=_url("--prometheus-url", args.prometheus_url),
            collector_address=_address("--collector-address", args.collector_address, OTLP_PORT),
            otlp_backend=args.otlp_backend and _backend(args.otlp_backend),
        )
        write_files(
            {Path(args.dir, name): text.encode() for name, text in sorted(contents(setup).items())},
            args.overwrite,
        )
    except CommandError as error:
        print(f"Error: {error}", file=sys.stderr)
        return 1
    print(_NEXT.format(shlex.quote(args.dir)))
    return 0


def write_files(files: Mapping[Path, bytes], overwrite: bool) -> None:
    """Write all files, or none if one would lose other contents. Raises CommandError."""
    try:
        changed = [
            str(path) for path, content in files.items() if path.exists() and path.read_bytes() != content
        ]
        if changed and not overwrite:
            raise CommandError(f"{', '.join(changed)}: would be changed; use --overwrite, or another --dir")
        for path, content in files.items():
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(content)
            print(f"wrote {path}")
    except OSError as error:
        raise CommandError(f"--dir: cannot write {error.filename}: {error.strerror}") from None


def _address(flag: str, text: str, port: int) -> str:
    found = _ADDRESS.fullmatch(text)
    if found is None or not 0 < int(found[2] or port) < 65536:
        raise CommandError(f"{flag} {text!r}: must be HOST or HOST:PORT, with an IPv6 address in brackets")
    return f"{found[1]}:{found[2] or port}"


def _url(flag: str, text: str) -> str:
    if not re.fullmatch(rf"https?://{_ADDRESS.pattern}(/\S*)?", text):
        raise CommandError(f"{flag}: must be a URL such as http://HOST:PORT, without a password")
    return text.rstrip("/")


def _backend(text: str) -> str:
    scheme, _, address = _url("--otlp-backend", text).partition("://")
    return f"{scheme}://{_address('--otlp-backend', address, OTLP_PORT)}"


def _name(flag: str, text: str) -> str:
    if not re.fullmatch(r"[a-z0-9][-a-z0-9._]{0,252}", text):
        raise CommandError(f"{flag} {text!r}: must consist of lower case letters, digits, '-', '.' and '_'")
    return text
