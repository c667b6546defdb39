"""`raftmesh migrate kuma --address URL`: copy the resources of a running Kuma, by its API, into this cluster.

First the plan: what is created, what is updated and how, what is skipped and why. Then, after confirmation,
transactions; then a report. Nothing is ever written to the source, and nothing is deleted here; running it
again copies what changed since. Exit status: 0 if everything that belongs to this control plane was copied,
3 if something could not be or does not work as before, 1 if it failed.
"""

from __future__ import annotations

import argparse
from pathlib import Path

from raftmesh.cli.client import Client
from raftmesh.cli.common import add_connection_flags, client_of, guarded
from raftmesh.cli.contexts import ControlPlane, address_of
from raftmesh.cli.errors import CommandError
from raftmesh.cli.migration import takeover
from raftmesh.cli.migration.kept_settings import kept_settings
from raftmesh.cli.migration.kuma import take_inventory
from raftmesh.cli.migration.reports import (
    BREAKING_FLAG,
    INCOMPLETE,
    may_write,
    missing,
    plan_lines,
    report_lines,
    settings_lines,
    settings_of,
)
from raftmesh.cli.migration.selection import plan, write
from raftmesh.cli.resources.apply import add_reason_flag, reason_headers
from raftmesh.cli.resources.rollback import add_confirmation_flag
from raftmesh.cli.terminal import Progress, print_coloured


def register(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    group = commands.add_parser("migrate", help="copy another control plane into this one")
    sources = group.add_subparsers(dest="source", required=True, metavar="SOURCE")
    parser = sources.add_parser("kuma", help="a running Kuma, by its HTTP API")
    add = parser.add_argument
    add("--address", action="append", required=True, metavar="URL", help="its API, e.g. http://kuma:5681")
    add("--token", default="", help="a user token for the source; secrets need an administrator's")
    add("--ca-cert-file", default="", help="the CA that verifies the source's certificate")
    add("--skip-verify", action="store_true", help="do not verify the source's certificate")
    add(
        "--settings",
        type=Path,
        metavar="FILE",
        help="save the source's settings for `raftmesh cp run --config FILE`",
    )
    takeover.add_flags(parser)
    add(
        BREAKING_FLAG,
        action="store_true",
        help="write although some requests would fare differently with the translations of older kinds",
    )
    add("--verbose", action="store_true", help="list every resource, unchanged ones included")
    add_confirmation_flag(parser)
    add_reason_flag(parser)
    add_connection_flags(parser, ca_flag="--cp-ca-cert-file")
    parser.set_defaults(handler=guarded(handle))


def handle(args: argparse.Namespace) -> int:
    if set(map(address_of, args.address)) & set(client_of(args).addresses):
        raise CommandError("--address: the source is the target itself; expected the API of Kuma")
    if args.output_dir and not args.back:
        raise CommandError("--output-dir: requires --global --back")
    if args.take_over:
        return takeover.handle(args)
    if args.follow or args.back or args.manifests or args.translate:
        raise CommandError("--follow, --back, --manifests, --translate: require --global")
    addresses = tuple(map(address_of, args.address))
    source = Client(ControlPlane("source", addresses, args.ca_cert_file, args.skip_verify, token=args.token))
    target = client_of(args)
    with Progress() as progress:
        found = take_inventory(source, progress.show)
        present = settings_of(target, found)
        made = plan(target, found, progress.show)
    print(f"plan: from {found.product} ({found.mode}) at {addresses[0]}")
    for line in plan_lines(found, made, verbose=args.verbose):
        print_coloured(line)
    for line in settings_lines(kept_settings(found.config, found.version), present, args.settings):
        print(line)
    writes = made.of("create", "update")
    if not writes:
        print("nothing to write")
        return INCOMPLETE if missing(found, made) else 0
    if not may_write(args, found, made):
        return INCOMPLETE if missing(found, made) else 0
    reason = args.reason or f"migrated from {addresses[0]}"[:200]
    with Progress() as progress:
        outcome = write(target, made, reason_headers(reason), progress.show)
    for line in report_lines(found, made, outcome):
        print(line)
    if outcome.failed or outcome.differing:
        return 1
    return INCOMPLETE if missing(found, made) else 0
