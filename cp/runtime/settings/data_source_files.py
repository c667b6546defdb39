"""Checks the names of files that resources refer to: they must be inside `general.dataSourceDir`.

Only the name is checked, when a resource is written; cp/pki/certificates/source_files.py reads the files.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from pathlib import PurePath

from mesh.errors import FieldError
from mesh.kinds.mesh import EXTERNAL_TYPES, Mesh
from mesh.resource import Resource

SETTING = "general.dataSourceDir"
# The type of a CA of a Mesh whose certificate and key the user provides.
PROVIDED = "provided"


class Unreadable(Exception):
    """A file must not or cannot be read; the message has the reason and the setting."""


def check_name(directory: str, name: str) -> None:
    """Check by its name whether a file may be read. Raises Unreadable."""
    if not directory:
        raise Unreadable(f"cannot be read because {SETTING} is not set; set it, or use a secret")
    if "\0" in name or ".." in PurePath(name).parts:
        raise Unreadable("must be a path without '..'")
    if not (PurePath(directory) / name).is_relative_to(directory):
        raise Unreadable(f"must be in {directory} ({SETTING})")


def file_errors(mesh: Resource, directory: str) -> Iterator[FieldError]:
    """Errors for the files in the CAs of a Mesh that the control plane must not read.

    directory: `general.dataSourceDir`.
    """
    for field, name in named_files(mesh).items():
        try:
            check_name(directory, name)
        except Unreadable as error:
            yield FieldError(field, str(error))


def named_files(mesh: Resource[Mesh]) -> dict[str, str]:
    """Return the files in the CAs of a Mesh, by the path of their field."""
    mtls, files = mesh.spec.mtls, {}
    for position, backend in enumerate(mtls.backends if mtls is not None else ()):
        for field in ("cert", "key") if backend.type in (PROVIDED, *EXTERNAL_TYPES) else ():
            source = (backend.conf or {}).get(field)
            if isinstance(source, Mapping) and source.get("file") is not None:
                files[f"mtls.backends[{position}].conf.{field}.file"] = str(source["file"])
    return files
