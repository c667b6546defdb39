"""The flags of `raftmesh zone allow`, and the permissions of a zone in words (mesh/records/permissions.py)."""

from __future__ import annotations

import argparse
from collections.abc import Iterator, Mapping
from typing import Any

from raftmesh.cli.errors import CommandError

_SWITCHES = (
    ("--producer-policies", "producerPolicies", "pass its policies with the role producer on to other zones"),
    (
        "--signing-keys",
        "signingKeys",
        "send it the private keys for dataplane tokens, which a zone of Kuma needs",
    ),
    (
        "--separate-calls",
        "separateCalls",
        "accept its calls over several connections, from an HTTP/2 load balancer",
    ),
    ("--local-addresses", "localAddresses", "pass loopback addresses of its ingresses on to other machines"),
)


def add_flags(parser: argparse.ArgumentParser) -> None:
    """Add a flag for each permission, and one that withdraws it."""
    group = parser.add_mutually_exclusive_group()
    text = "accept it by its name and address, e.g. Kuma 2.14; requires --from"
    group.add_argument("--without-token", action="store_const", const=True, dest="without_token", help=text)
    text = "require a token again"
    group.add_argument("--with-token", action="store_const", const=False, dest="without_token", help=text)
    group = parser.add_mutually_exclusive_group()
    text = "accept it only from these addresses or networks (repeatable; replaces the list)"
    group.add_argument("--from", action="append", dest="networks", metavar="CIDR", help=text)
    text = "accept it from any address, with a token"
    group.add_argument("--from-anywhere", action="store_const", const=[], dest="networks", help=text)
    group = parser.add_mutually_exclusive_group()
    text = "exchange only resources of these meshes (repeatable; replaces the list); the zone deletes other meshes"
    group.add_argument("--mesh", action="append", dest="meshes", metavar="MESH", help=text)
    text = "exchange resources of all meshes"
    group.add_argument("--all-meshes", action="store_const", const=[], dest="meshes", help=text)
    for flag, _, text in _SWITCHES:
        parser.add_argument(flag, action=argparse.BooleanOptionalAction, help=text)
    text = "store at most so many of its resources (default 100000); other zones get at most a tenth of that"
    parser.add_argument("--max-resources", type=int, metavar="N", help=text)
    text = "store at most so many bytes of them (default 268435456); other zones get at most a 32nd of that"
    parser.add_argument("--max-bytes", type=int, metavar="N", help=text)


def changes(args: argparse.Namespace) -> dict[str, Any]:
    """The fields that the flags change. Raises CommandError."""
    given = {
        "withoutToken": args.without_token,
        "from": args.networks,
        "meshes": args.meshes,
        "producerPolicies": args.producer_policies,
        "signingKeys": args.signing_keys,
        "separateCalls": args.separate_calls,
        "localAddresses": args.local_addresses,
        "maxResources": args.max_resources,
        "maxBytes": args.max_bytes,
    }
    found = {name: value for name, value in given.items() if value is not None}
    if not found:
        raise CommandError("no permission is given; see `raftmesh zone allow --help`")
    if found.get("withoutToken") and not found.get("from"):
        raise CommandError(
            "--without-token: requires --from CIDR, the addresses of the zone's control plane; otherwise anybody who "
            "reaches the port for zones would get the keys and CAs of all meshes"
        )
    return found


def lines(permissions: Mapping[str, Any]) -> Iterator[str]:
    """The permissions, one fact a line."""
    networks = ", ".join(permissions["from"]) or "any address"
    yield f"connects:    {'without' if permissions['withoutToken'] else 'with'} a token, from {networks}"
    yield f"meshes:      {', '.join(permissions['meshes']) or 'all'}"
    yield f"budget:      {permissions['maxResources']} resources, {permissions['maxBytes']} bytes"
    if allowed := [flag for flag, name, _ in _SWITCHES if permissions[name]]:
        yield f"allowed:     {' '.join(allowed)}"


def handed_out(zone: str, permissions: Mapping[str, Any]) -> str:
    """What a client gets that connects in the name of a zone without a token."""
    meshes = f"the meshes {', '.join(permissions['meshes'])}" if permissions["meshes"] else "all meshes"
    return (
        f"every client in {', '.join(permissions['from'])} can connect as {zone}, and gets all Secrets of {meshes}, "
        "including the private keys of their CAs and of dataplane tokens"
    )
