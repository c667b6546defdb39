"""`raftmesh revoke`: make one token invalid, or all of a user, Dataplane or zone. The token itself is not sent."""

from __future__ import annotations

import sys
from dataclasses import dataclass
from pathlib import Path

import click

from cp.auth.tokens import unverified_claims
from cp.limits import TOKEN_CHARS_MAX
from raftmesh.cli.command import group
from raftmesh.cli.common import Connection, connection_options
from raftmesh.cli.errors import CommandError
from raftmesh.cli.names import mesh_option
from raftmesh.cli.output import show
from raftmesh.cli.parameters import FILE, exclusive, flag, output_option, pass_flags

_TYPE_BY_CLAIM = {"Groups": "user", "Mesh": "dataplane", "Zone": "zone"}


@group()
def revoke() -> None:
    """Make tokens invalid, and end the streams that use them."""


@dataclass(frozen=True)
class TokenFlags:
    """Which tokens of one type to revoke."""

    name: str = flag("--name", default="", help="all tokens that were issued for this name so far")
    token_id: str = flag("--id", default="", help="the token with this jti claim")

    def request(self, token_type: str, mesh: str = "") -> dict[str, str]:
        """Return the body of the request."""
        exclusive({"--name": self.name, "--id": self.token_id}, required=True)
        return {"type": token_type, "mesh": mesh, "id": self.token_id, "name": self.name}


@revoke.command()
@pass_flags(TokenFlags)
@output_option()
@connection_options
def user_token(flags: TokenFlags, output: str, connection: Connection) -> None:
    """Revoke all tokens of a user, or one by its id."""
    _revoke(connection, flags.request("user"), output)


@revoke.command()
@pass_flags(TokenFlags)
@mesh_option()
@output_option()
@connection_options
def dataplane_token(flags: TokenFlags, mesh: str, output: str, connection: Connection) -> None:
    """Revoke all tokens of a dataplane, or one by its id."""
    _revoke(connection, flags.request("dataplane", mesh), output)


@revoke.command()
@pass_flags(TokenFlags)
@output_option()
@connection_options
def zone_token(flags: TokenFlags, output: str, connection: Connection) -> None:
    """Revoke all tokens of a zone, or one by its id."""
    _revoke(connection, flags.request("zone"), output)


@revoke.command("token")
@click.option("-f", "--file", "path", type=FILE, required=True, help="- for standard input")
@output_option()
@connection_options
def revoke_file(path: str, output: str, connection: Connection) -> None:
    """Revoke the token in a file, of any type."""
    try:
        with sys.stdin if path == "-" else Path(path).open(errors="replace") as file:
            claims = unverified_claims(file.read(TOKEN_CHARS_MAX + 1).strip())
    except OSError as error:
        raise CommandError(f"--file {path}: cannot read: {error.strerror}") from None
    kind = next((kind for claim, kind in _TYPE_BY_CLAIM.items() if claim in claims), "")
    if not kind or not claims.get("jti"):
        raise CommandError(f"--file {path}: must hold a user, dataplane or zone token with an id (jti)")
    _revoke(connection, {"type": kind, "mesh": str(claims.get("Mesh", "")), "id": str(claims["jti"])}, output)


def _revoke(connection: Connection, body: dict[str, str], output: str) -> None:
    response = connection.client().call("POST", "/tokens/revocations", body=body)
    if body["id"]:
        text = f"revoked the {body['type']} token {body['id']}"
    else:
        text = f'revoked all {body["type"]} tokens that were issued for "{body["name"]}" so far'
    show(output, body | {"warnings": response.body["warnings"]}, text)
    for warning in response.body["warnings"]:
        print(f"Warning: {warning}", file=sys.stderr)
