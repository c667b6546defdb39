"""`raftmesh tap`: the requests of a service's proxies, one line each as they end, or as a table by path."""

import json
import math
import sys
import time
from collections.abc import Iterator, Mapping
from datetime import datetime

import click
import msgspec

from mesh.formats.durations import format_latency
from raftmesh.cli.command import command
from raftmesh.cli.common import Connection, connection_options
from raftmesh.cli.errors import CommandError
from raftmesh.cli.names import complete_names, mesh_option
from raftmesh.cli.output import pluralize, printable, warn
from raftmesh.cli.parameters import DURATION, output_option
from raftmesh.cli.tables import table
from raftmesh.client.errors import Unreachable, decode_response
from raftmesh.client.session import Session
from raftmesh.client.watch import SILENCE_S
from raftmesh_api.inspection import PathSummary, PathTable, TappedRequest, TapStatus
from raftmesh_api.transport.responses import EventReader
from raftmesh_base.json_types import JsonMapping

RETRY_S = 1.0
DURATION_S, BY_PATH_S = 300.0, 20.0
PATH_COLUMNS = ("WAY", "DESTINATION", "METHOD", "PATH", "REQUESTS", "ERRORS", "P50", "P99", "LAST ERROR")
# The number of dropped requests changes with each status, and is printed only so often.
DROPPED_S = 10.0


@command()
@click.argument(
    "service", shell_complete=complete_names("meshservice"), help="the service or Deployment to tap"
)
@mesh_option("default", "the mesh of the service")
@click.option("--from", "caller", default="", help="only inbound requests of this caller")
@click.option("--to", "destination", default="", help="only outbound requests to this destination")
@click.option("--status", default="", help="only these statuses: 503, 5xx or 400-599; 0 is no response")
@click.option("--errors", "only_errors", is_flag=True, help="only failed requests, including gRPC errors")
@click.option("--method", default="", help="only this method")
@click.option("--path", default="", help="only paths with this prefix")
@click.option("--by-path", is_flag=True, help="print requests, errors and latency by path or gRPC method")
@click.option(
    "--rate",
    type=click.IntRange(1, 100),
    help="at most this many requests per second (default: 20; with --by-path, 100)",
)
@click.option(
    "--duration",
    "duration_s",
    type=DURATION,
    help="end after this time, at most 1h (default: 5m; with --by-path, 20s)",
)
@click.option("-n", "--count", type=click.IntRange(0), default=0, help="end after this many requests")
@output_option(("table", "jsonl"), "jsonl, json: one JSON object for each request or path", json="jsonl")
@connection_options
def tap(
    service: str,
    mesh: str,
    caller: str,
    destination: str,
    status: str,
    only_errors: bool,
    method: str,
    path: str,
    by_path: bool,
    rate: int | None,
    duration_s: float | None,
    count: int,
    output: str,
    connection: Connection,
) -> None:
    """Show the requests that a service sends and receives, live."""
    filters = {"from": caller, "to": destination, "status": status, "method": method, "path": path}
    filters |= {"errors": "true" if only_errors else "", "rate": str(rate or "")}
    params = {"service": service} | {name: text for name, text in filters.items() if text}
    if duration_s is None:
        duration_s = BY_PATH_S if by_path else DURATION_S
    if by_path:
        params["byPath"] = "true"
    notices, paths, seen = _Notices(service), PathTable([]), 0
    try:
        for name, body in _events(connection.client(), f"/meshes/{mesh}/tap", params, duration_s):
            if name == "status":
                notices.update(decode_response(body, TapStatus))
            elif name == "paths":
                paths = decode_response(body, PathTable)
                seen = sum(row.requests for row in paths.items)
            elif name == "request":
                line = (
                    json.dumps(body) if output == "jsonl" else line_of(decode_response(body, TappedRequest))
                )
                print(line, flush=True)
                seen += 1
            if count and seen >= count:
                break
    except KeyboardInterrupt:
        pass
    finally:
        notices.print_dropped()
    if by_path:
        _print_paths(paths, output)


def _print_paths(paths: PathTable, output: str) -> None:
    if output == "jsonl":
        for row in paths.items:
            print(msgspec.json.encode(row).decode())
    elif paths.items:
        sys.stdout.write(table(PATH_COLUMNS, map(_cells, paths.items)))
    else:
        print("No HTTP or gRPC request was seen.")


def _cells(row: PathSummary) -> list[str]:
    return [
        "in" if row.direction == "inbound" else "out",
        printable(row.destination) or "-",
        printable(row.method) or "-",
        printable(row.path) or "-",
        str(row.requests),
        f"{row.errors / row.requests:.1%}",
        format_latency(row.p50_ms),
        format_latency(row.p99_ms),
        printable(row.last_error) or "-",
    ]


def _events(
    session: Session, path: str, params: Mapping[str, str], duration_s: float
) -> Iterator[tuple[str, JsonMapping]]:
    """Yield a tap's events, reconnecting to another replica if the stream is lost. Raises CommandError."""
    ends, was_connected = time.monotonic() + duration_s, False
    while (left_s := ends - time.monotonic()) > 0:
        reader, query = EventReader(), {**params, "duration": f"{math.ceil(left_s)}s"}
        try:
            with session.stream(path, query, silence_s=SILENCE_S) as chunks:
                was_connected = True
                for event in (parsed for chunk in chunks for parsed in reader.feed(chunk)):
                    body = json.loads(event.data)
                    if event.name == "end" and time.monotonic() < ends:
                        raise CommandError(body["reason"])
                    if event.name == "end":
                        print(f"The tap has ended: {body['reason']}.", file=sys.stderr)
                        return
                    yield event.name, body
            reason = "the replica has ended the stream"
        except ValueError as error:
            raise CommandError(f"invalid event in the stream: {error}") from None
        except CommandError as error:
            if not (was_connected and (isinstance(error, Unreachable) or error.status in (429, 503))):
                raise
            reason = str(error)
        warn(f"requests are missing until the tap is connected again: {reason}")
        session.prefer_next_replica()
        time.sleep(RETRY_S)


def line_of(request: TappedRequest) -> str:
    """Return one request as a line."""
    outcome = str(request.status or "-")
    if request.grpc_status is not None:
        outcome += f" grpc={request.grpc_status}"
    cells = (
        datetime.fromisoformat(request.time).time().isoformat("milliseconds"),
        request.proxy,
        "in " if request.direction == "inbound" else "out",
        f"{request.caller or '?'} -> {request.destination or '?'}",
        outcome,
        f"{request.duration_ms:.1f}ms".rjust(8),
        f"{request.method} {request.path}",
        request.reason and f"({request.reason})",
    )
    return printable("  ".join(filter(None, cells)))


class _Notices:
    """Prints what changes in the status of a tap to standard error."""

    def __init__(self, service: str) -> None:
        self._service = service
        self._warnings: list[str] = []
        self._tapped = 0
        self._dropped = self._dropped_shown = 0
        self._dropped_due = self._sampling_due = 0.0

    def update(self, status: TapStatus) -> None:
        now = time.monotonic()
        for warning in status.warnings:
            if warning not in self._warnings:
                warn(warning)
        if status.tapped > self._tapped:
            proxies = pluralize(status.proxies, "proxy", "proxies")
            print(f"Tapping {status.tapped} of {proxies} of {self._service}; times are UTC.", file=sys.stderr)
            self._sampling_due = now + 2.0  # every tap begins with a sample
        elif status.share < 1 and now >= self._sampling_due:
            self._sampling_due = now + DROPPED_S
            warn(f"busy proxies show a sample of {status.share:.2%}; --status is applied before sampling")
        self._warnings, self._tapped = status.warnings, status.tapped
        if status.dropped < self._dropped:  # a new stream
            self._dropped_shown -= self._dropped
        self._dropped = status.dropped
        if now >= self._dropped_due and self.print_dropped():
            self._dropped_due = now + DROPPED_S

    def print_dropped(self) -> bool:
        """Say how many requests were left out since the last time. Returns whether there were any."""
        count, self._dropped_shown = self._dropped - self._dropped_shown, self._dropped
        if count:
            warn(f"{pluralize(count, 'request')} not shown; narrow the filters, or raise --rate")
        return bool(count)
