"""`raftmesh revoke`: make one token invalid, or all of a user, Dataplane or zone. The token itself is not sent."""

from __future__ import annotations

import argparse
import sys
from pathlib import Path

from cp.auth.tokens import unverified_claims
from cp.limits import TOKEN_CHARS_MAX
from raftmesh.cli.common import add_connection_flags, client_of, guarded
from raftmesh.cli.errors import CommandError

_TYPE_BY_CLAIM = {"Groups": "user", "Mesh": "dataplane", "Zone": "zone"}


def register(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    group = commands.add_parser("revoke", help="make tokens invalid, and end the streams that use them")
    actions = group.add_subparsers(dest="action", required=True, metavar="WHAT")
    parser = actions.add_parser("token", help="the token in a file, of any type")
    parser.add_argument("-f", "--file", required=True, help="- for standard input")
    add_connection_flags(parser)
    parser.set_defaults(handler=guarded(revoke_file))
    for kind in _TYPE_BY_CLAIM.values():
        parser = actions.add_parser(f"{kind}-token", help=f"all tokens of a {kind}, or one by its id")
        which = parser.add_mutually_exclusive_group(required=True)
        which.add_argument("--name", default="", help=f"all tokens that were issued for this {kind} so far")
        which.add_argument("--id", default="", help="the token with this claim jti")
        parser.set_defaults(handler=guarded(revoke), type=kind, mesh="")
        if kind == "dataplane":
            parser.add_argument("-m", "--mesh", default="default", help="the name of the mesh")
        add_connection_flags(parser)


def revoke(args: argparse.Namespace) -> int:
    return _revoke(args, {"type": args.type, "mesh": args.mesh, "id": args.id, "name": args.name})


def revoke_file(args: argparse.Namespace) -> int:
    try:
        with sys.stdin if args.file == "-" else Path(args.file).open(errors="replace") as file:
            claims = unverified_claims(file.read(TOKEN_CHARS_MAX + 1).strip())
    except OSError as error:
        raise CommandError(f"--file {args.file}: cannot read: {error.strerror}") from None
    kind = next((kind for claim, kind in _TYPE_BY_CLAIM.items() if claim in claims), "")
    if not kind or not claims.get("jti"):
        raise CommandError(f"--file {args.file}: must hold a user, dataplane or zone token with an id (jti)")
    return _revoke(args, {"type": kind, "mesh": str(claims.get("Mesh", "")), "id": str(claims["jti"])})


def _revoke(args: argparse.Namespace, body: dict[str, str]) -> int:
    answer = client_of(args).call("POST", "/tokens/revocations", body=body)
    if body["id"]:
        print(f"revoked the {body['type']} token {body['id']}")
    else:
        print(f'revoked all {body["type"]} tokens that were issued for "{body["name"]}" so far')
    for warning in answer.body["warnings"]:
        print(f"Warning: {warning}", file=sys.stderr)
    return 0
