"""Finds stored policies with regular expressions that Envoy cannot use (ADR 78)."""

from __future__ import annotations

from collections.abc import Iterator

from mesh.documents.codec import decode
from mesh.errors import BadRequest, Invalid
from mesh.kinds.base import no_warnings
from mesh.registry import POLICY_KINDS
from raftmesh.cli.doctor.results import CheckResult
from raftmesh.cli.errors import CommandError
from raftmesh.client.client import Client, path_of


def of_policies(client: Client, mesh: str) -> Iterator[CheckResult]:
    """Yield a warning for each invalid pattern in the policies that the caller may read.

    mesh: "" for all. Raises CommandError.
    """
    for kind in (each for each in POLICY_KINDS.values() if each.pattern_warnings is not no_warnings):
        try:
            documents = client.items(path_of(kind, mesh) if mesh else f"/{kind.path}")
        except CommandError as error:
            if error.status != 403:
                raise
            continue
        for document in documents:
            try:
                policy = decode(document)
            except (Invalid, BadRequest):  # from a newer release
                continue
            for warning in kind.pattern_warnings(policy):
                where = f"{policy.mesh}/{policy.name}"
                yield CheckResult(where, "invalid-regex", "warning", f"{kind.name} {policy.name}: {warning}")
