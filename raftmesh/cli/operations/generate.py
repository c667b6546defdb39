"""`raftmesh generate`: tokens, signing keys and TLS certificates, with kumactl's arguments.

The control plane signs a token, or, with `--signing-key-path`, this command does, with a private key
of which the control plane has only the public key.
"""

from __future__ import annotations

import argparse
import base64
import json
import sys
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from cp.api.administration.tokens import PROXY_TYPES, SCOPES
from cp.auth import ready_roles
from cp.auth.proxy_binding import bound_claims, names_something
from cp.auth.proxy_claims import IN_ZONE
from cp.auth.tokens import (
    CLAIMS_BYTES_MAX,
    dataplane_claims,
    new_key,
    public_pem,
    sign,
    user_claims,
    zone_claims,
)
from cp.auth.users import ADMIN_GROUP, User
from mesh.documents.codec import DEFAULT_MESH
from mesh.formats.durations import format_s, parse_lifetime_s
from mesh.proxies.self_registration import outline
from mesh.proxies.types import ZONE_PROXY_TYPES
from mesh.resource import SERVICE_TAG, Resource
from raftmesh.cli.common import add_connection_flags, client_of, guarded
from raftmesh.cli.errors import CommandError
from raftmesh.cli.operations.self_signed import save_certificate
from raftmesh.cli.resources.documents import decode_document, read, variables
from raftmesh.cli.terminal import is_terminal

WITHOUT_ROLE = (
    "Warning: unless access.type is rbac, this token can write and delete every Mesh, Dataplane and policy; "
    "limit it with --role"
)
KEY_FILE_BYTES_MAX = 1 << 16  # an RSA key of 16,384 bits has 13 kB in PEM


def register(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    group = commands.add_parser("generate", help="create tokens, signing keys and certificates")
    actions = group.add_subparsers(dest="action", required=True, metavar="WHAT")
    _add_dataplane_token(actions)
    _add_join_token(actions)
    zone = _token(actions, "zone-token", "a token for the ingresses and egresses of a zone", zone_token)
    zone.add_argument("--zone", default="", help="valid only for this zone")
    zone.add_argument(
        "--scope",
        action="append",
        default=[],
        help=f"of {', '.join(SCOPES)} (default: {', '.join(ZONE_PROXY_TYPES)})",
    )
    _add_user_token(actions)
    key = actions.add_parser("signing-key", help="a key that signs tokens")
    key.add_argument(
        "--format", choices=("pem", "pem-base64"), default="pem-base64", help="the encoding of the key"
    )
    key.set_defaults(handler=guarded(signing_key))
    public = actions.add_parser("public-key", help="the public key of a signing key")
    public.add_argument(
        "--signing-key-path", required=True, metavar="FILE", help="a file with the private key"
    )
    public.set_defaults(handler=guarded(public_key))
    certificate = actions.add_parser("tls-certificate", help="a self-signed certificate and its key")
    certificate.add_argument(
        "--type", choices=("server", "client"), required=True, help="for a server or for a client"
    )
    certificate.add_argument(
        "--hostname",
        "--cp-hostname",
        action="append",
        default=[],
        metavar="H1,H2",
        help="a name for which it is valid; repeat for more",
    )
    certificate.add_argument(
        "--key-type", choices=("rsa", "ecdsa"), default="rsa", help="the algorithm of the key"
    )
    certificate.add_argument("--key-file", default="key.pem", help="- for standard output")
    certificate.add_argument("--cert-file", default="cert.pem", help="- for standard output")
    certificate.set_defaults(handler=guarded(save_certificate))


def _add_dataplane_token(actions: Any) -> None:
    dataplane = _token(actions, "dataplane-token", "a token for a data plane proxy", dataplane_token)
    dataplane.add_argument(
        "-f",
        "--dataplane-file",
        metavar="FILE|-",
        help="valid only for this Dataplane: its name, type, labels and tags",
    )
    dataplane.add_argument(
        "-v",
        "--var",
        action="append",
        default=[],
        metavar="NAME=VALUE",
        help="the value of {{ NAME }} in the file",
    )
    dataplane.add_argument(
        "--any-name", action="store_true", help="with -f: valid for Dataplanes of any name"
    )
    dataplane.add_argument(
        "--unbound",
        action="store_true",
        help="as in Kuma: the proxy may claim any service, label and tag that the other flags do not forbid",
    )
    dataplane.add_argument("--name", default="", help="valid only for the Dataplane with this name")
    dataplane.add_argument("-m", "--mesh", default="", help="the name of the mesh (default: default)")
    dataplane.add_argument(
        "--tag",
        action="append",
        default=[],
        metavar="K=V",
        help="a tag that the Dataplane may have; repeat for more",
    )
    dataplane.add_argument("--proxy-type", default="", choices=PROXY_TYPES, help="the type of the proxy")
    dataplane.add_argument(
        "--workload", default="", help="valid only for proxies with this label kuma.io/workload"
    )
    dataplane.add_argument(
        "--zone", default="", help="valid only in this zone, and in all zones that run Kuma"
    )


def _add_user_token(actions: Any) -> None:
    user = _token(actions, "user-token", "a token for a user of the API", user_token)
    user.add_argument("--name", required=True, help="the name of the user")
    user.add_argument("--group", action="append", default=[], help="a group of the user; repeat for more")
    user.add_argument("--role", choices=ready_roles.ROLES, help="limit the user to this role")
    user.add_argument("-m", "--mesh", default="", help="the mesh of an owner (default: default)")
    user.add_argument("--service", default="", help="the service of a service-owner")


def _add_join_token(actions: Any) -> None:
    parser = actions.add_parser(
        "join-token", help="a token that gives new machines dataplane tokens of their own"
    )
    add, what = parser.add_argument, parser.add_mutually_exclusive_group(required=True)
    what.add_argument(
        "-f",
        "--dataplane-file",
        metavar="FILE|-",
        help="for Dataplanes with this one's type, labels and tags",
    )
    what.add_argument("--service", help="for sidecars of this service, as `dp install` creates them")
    add(
        "-v",
        "--var",
        action="append",
        default=[],
        metavar="NAME=VALUE",
        help="the value of {{ NAME }} in the file",
    )
    add("-m", "--mesh", default="", help="the name of the mesh (default: default)")
    add("--uses", type=int, default=1, metavar="N", help="how many machines may join (default: 1)")
    add("--name-prefix", metavar="TEXT", help="how the names of their Dataplanes begin (default: SERVICE-)")
    add("--valid-for", default="1h", metavar="DURATION", help="for how long they may join (default: 1h)")
    add(
        "--token-valid-for",
        default="30d",
        metavar="DURATION",
        help="the lifetime of each machine's token, which its proxy renews (default: 30d)",
    )
    add_connection_flags(parser)
    parser.set_defaults(handler=guarded(join_token))


def _token(actions: Any, name: str, text: str, handler: Any) -> argparse.ArgumentParser:
    parser: argparse.ArgumentParser = actions.add_parser(name, help=text)
    parser.add_argument("--valid-for", required=True, metavar="DURATION", help="e.g. 12h or 30d")
    parser.add_argument(
        "--signing-key-path", default="", metavar="FILE", help="sign with this key, without the API"
    )
    parser.add_argument("--kid", default="", help="that key's id in the control plane's settings")
    add_connection_flags(parser)
    parser.set_defaults(handler=guarded(handler))
    return parser


# --- tokens ---------------------------------------------------------------------------------


def dataplane_token(args: argparse.Namespace) -> int:
    body, claims = dataplane_request(args)
    if args.zone:
        body, claims = body | {"zone": args.zone}, claims | {IN_ZONE: args.zone}
    return _print_token(args, "dataplane", body, claims)


def dataplane_request(args: argparse.Namespace) -> tuple[dict[str, Any], dict[str, Any]]:
    """The body of the request for a dataplane token, and the claims to sign without the API. Raises CommandError."""
    if args.dataplane_file:
        return _bound_request(args)
    if args.any_name or args.var:
        raise CommandError("--any-name and --var: require -f")
    tags, mesh = _tags(args.tag), args.mesh or DEFAULT_MESH
    claims = dataplane_claims(args.name, mesh, tags, args.proxy_type or "dataplane", args.workload)
    if not args.unbound and not names_something(claims):
        raise CommandError(
            "name the proxy with -f DATAPLANE_FILE, --name, --workload or --tag; "
            "a token for any proxy of the mesh requires --unbound"
        )
    body = {"name": args.name, "mesh": mesh, "tags": tags, "type": args.proxy_type}
    optional = {"workload": args.workload, "unbound": args.unbound}
    body |= {field: value for field, value in optional.items() if value}
    return body, claims | {"Binding": "none" if args.unbound else "claims"}


def _bound_request(args: argparse.Namespace) -> tuple[dict[str, Any], dict[str, Any]]:
    for flag in ("name", "tag", "proxy_type", "workload", "unbound"):
        if getattr(args, flag):
            raise CommandError(f"--{flag.replace('_', '-')}: cannot be combined with -f; change the file")
    dataplane = _dataplane_in_file(args)
    claims = bound_claims(dataplane, any_name=args.any_name)
    if len(json.dumps(claims)) > CLAIMS_BYTES_MAX:
        raise CommandError(f"-f {args.dataplane_file}: its labels and tags exceed {CLAIMS_BYTES_MAX} bytes")
    # Without `mesh`, so that an earlier release refuses the request, and does not issue an unbound token.
    return {"dataplane": outline(dataplane), "anyName": args.any_name}, claims


def _dataplane_in_file(args: argparse.Namespace) -> Resource:
    documents = read([args.dataplane_file], variables(args.var))
    if [each.get("type") for each in documents] != ["Dataplane"]:
        raise CommandError(
            f"-f {args.dataplane_file}: must contain one Dataplane; "
            "a ZoneIngress or ZoneEgress needs `raftmesh generate zone-token`"
        )
    document = {"mesh": args.mesh or DEFAULT_MESH} | documents[0]
    dataplane = decode_document(0, document)
    if args.mesh not in ("", dataplane.mesh):
        raise CommandError(f"--mesh: the Dataplane is in mesh {dataplane.mesh!r}; leave the flag out")
    return dataplane


def join_token(args: argparse.Namespace) -> int:
    body: dict[str, Any] = {"mesh": args.mesh or DEFAULT_MESH, "tags": {SERVICE_TAG: [args.service]}}
    if args.dataplane_file:
        body = {"dataplane": outline(_dataplane_in_file(args))}
    elif args.var:
        raise CommandError("--var: requires -f")
    body |= {
        "uses": args.uses,
        "namePrefix": args.name_prefix,
        "validFor": format_s(_lifetime_s("--valid-for", args.valid_for)),
        "tokenValidFor": format_s(_lifetime_s("--token-valid-for", args.token_valid_for)),
    }
    sys.stdout.write(str(client_of(args).call("POST", "/tokens/join", body=body).body))
    return 0


def _lifetime_s(flag: str, text: str) -> float:
    try:
        seconds = parse_lifetime_s(text)
    except ValueError as error:
        raise CommandError(f"{flag}: {error}") from None
    if seconds <= 0:
        raise CommandError(f"{flag}: must be greater than 0")
    return seconds


def zone_token(args: argparse.Namespace) -> int:
    scope = _parts(args.scope) or list(ZONE_PROXY_TYPES)
    for unknown in (each for each in scope if each not in SCOPES):
        raise CommandError(f"--scope: unknown scope {unknown!r}; allowed: {', '.join(SCOPES)}")
    return _print_token(args, "zone", {"zone": args.zone, "scope": scope}, zone_claims(args.zone, scope))


def user_token(args: argparse.Namespace) -> int:
    groups = _parts(args.group)
    if bool(args.service) != (args.role == ready_roles.SERVICE_OWNER):
        raise CommandError("--service and --role service-owner must be given together")
    if args.mesh and args.role in (None, ready_roles.READ_ONLY):
        raise CommandError(
            "--mesh: only the roles mesh-owner and service-owner are limited to a mesh; set --role"
        )
    if args.role:
        groups.append(ready_roles.group_of(args.role, args.mesh or "default", args.service))
    for reason in ready_roles.group_errors(groups):
        raise CommandError(f"--group, --role: {reason}")
    _print_token(args, "user", {"name": args.name, "groups": groups}, user_claims(args.name, groups))
    if ADMIN_GROUP not in groups and not ready_roles.is_limited(User(args.name, tuple(groups))):
        print(f"\n{WITHOUT_ROLE}" if is_terminal(sys.stdout) else WITHOUT_ROLE, file=sys.stderr)
    return 0


def _print_token(
    args: argparse.Namespace, kind: str, body: Mapping[str, Any], claims: Mapping[str, Any]
) -> int:
    """Without a newline, as kumactl prints it: the output is often put straight into a file."""
    valid_s = _lifetime_s("--valid-for", args.valid_for)
    if bool(args.signing_key_path) != bool(args.kid):
        raise CommandError("--signing-key-path and --kid must be given together")
    if args.signing_key_path:
        pem = _key_file(args.signing_key_path)
        try:
            token = sign(pem, args.kid, claims, int(time.time()), valid_s)
        except ValueError as error:
            raise CommandError(
                f"--signing-key-path {args.signing_key_path}: not a signing key: {error}"
            ) from None
    else:
        answer = client_of(args).call("POST", f"/tokens/{kind}", body={**body, "validFor": format_s(valid_s)})
        token = str(answer.body)
    sys.stdout.write(token)
    return 0


def _parts(given: list[str]) -> list[str]:
    return [part for each in given for part in each.split(",") if part]


def _tags(given: list[str]) -> dict[str, list[str]]:
    """`--tag a=1,2 --tag a=3`: each tag with all values that are allowed."""
    tags: dict[str, list[str]] = {}
    for pair in given:
        name, _, values = pair.partition("=")
        if not name or not _parts([values]) or "=" in values:
            raise CommandError(f"--tag {pair!r}: must be name=value")
        tags.setdefault(name, []).extend(_parts([values]))
    return tags


# --- keys -----------------------------------------------------------------------------------


def signing_key(args: argparse.Namespace) -> int:
    pem = new_key()
    sys.stdout.write((pem if args.format == "pem" else base64.b64encode(pem)).decode())
    return 0


def public_key(args: argparse.Namespace) -> int:
    try:
        sys.stdout.write(public_pem(_key_file(args.signing_key_path)))
    except ValueError as error:
        raise CommandError(
            f"--signing-key-path {args.signing_key_path}: not a signing key: {error}"
        ) from None
    return 0


def _key_file(path: str) -> bytes:
    """The PEM of a key file, which may be in base64, as `generate signing-key` prints it."""
    try:
        with Path(path).open("rb") as file:
            content = file.read(KEY_FILE_BYTES_MAX + 1)
    except OSError as error:
        raise CommandError(f"--signing-key-path {path}: cannot read: {error.strerror}") from None
    if len(content) > KEY_FILE_BYTES_MAX:
        raise CommandError(f"--signing-key-path {path}: larger than {KEY_FILE_BYTES_MAX} bytes; not a key")
    if content.lstrip().startswith(b"-----"):
        return content
    try:
        return base64.b64decode(content.strip(), validate=True)
    except ValueError:
        raise CommandError(f"--signing-key-path {path}: must be PEM, or PEM in base64") from None
