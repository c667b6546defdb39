"""Secret, GlobalSecret and Config: data that only administrators can read."""

from __future__ import annotations

import base64
import binascii

from mesh.errors import FieldError
from mesh.kinds import checks
from mesh.kinds.base import Kds, KeyBytes, KeyMaterial, Kind, Model
from mesh.kinds.checks import Errors
from mesh.kinds.security.meshidentity import ca_secret_names
from mesh.kinds.security.rollout import RECORD, parse_rollout
from mesh.reader import Reader
from mesh.resource import Resource


class SecretSpec(Model):
    """Opaque bytes, base64-encoded. data: the value."""

    data: KeyBytes = ""

    def value(self) -> bytes:
        """Return the bytes; b"" if `data` is not base64 (validation refuses such a document)."""
        try:
            return base64.b64decode(self.data)
        except (binascii.Error, ValueError):
            return b""


class ConfigSpec(Model):
    """Internal state of the control plane."""

    config: KeyMaterial = ""


def validate(resource: Resource, reader: Reader) -> Errors:
    if not checks.is_base64(resource.spec.data):
        yield FieldError("data", "has to be base64-encoded bytes")
    elif (resource.kind, resource.name) == ("Secret", RECORD) and parse_rollout(
        resource.spec.value()
    ) is None:
        yield FieldError(
            "name", "is reserved for `raftmesh mesh migrate-identity` and `rotate-ca`; choose another"
        )


def in_use(secret: Resource, reader: Reader) -> Errors:
    """Return the validation errors of deleting a Secret that holds a certificate authority of its mesh."""
    for identity in reader.list("MeshIdentity", secret.mesh):
        if secret.name in ca_secret_names(identity):
            yield FieldError(
                "name", f'holds the CA of MeshIdentity "{identity.display_name}"; delete that first'
            )
    mesh = reader.get("Mesh", "", secret.mesh)
    backend = mesh.spec.enabled_ca if mesh is not None else None
    if backend is None or secret.name not in _secrets_of(secret.mesh, backend):
        return
    yield FieldError(
        "name",
        f'The secret "{secret.name}" that you are trying to remove is currently in use in Mesh '
        f'"{secret.mesh}" in mTLS backend "{backend.name}". Please remove the reference from the '
        f'"{backend.name}" backend before removing the secret.',
    )


def _secrets_of(mesh: str, backend: object) -> set[str]:
    name, conf = getattr(backend, "name", ""), getattr(backend, "conf", None) or {}
    if getattr(backend, "type", "") == "builtin":
        return {f"{mesh}.ca-builtin-cert-{name}", f"{mesh}.ca-builtin-key-{name}"}
    if conf.get("authority") and not conf.get("cert"):
        return {f"{mesh}.ca-external-cert-{name}"}
    sources = (conf.get("cert"), conf.get("key"))
    return {str(source["secret"]) for source in sources if isinstance(source, dict) and source.get("secret")}


SECRET = Kind(
    name="Secret",
    scope="mesh",
    path="secrets",
    arg="secret",
    singular="Secret",
    plural="Secrets",
    spec_type=SecretSpec,
    wrapped=False,
    admin_only=True,
    hashed_name=False,
    kds=Kds.GLOBAL_TO_ZONES | Kds.WRITABLE_ON_ZONE,
    validate=validate,
    example="""
        # The data is encoded in base64.
        name: api-password
        data: ZXhhbXBsZQ==
    """,
)

GLOBAL_SECRET = Kind(
    name="GlobalSecret",
    scope="global",
    path="globalsecrets",
    path_aliases=("global-secrets",),
    arg="globalsecret",
    arg_aliases=("global-secret",),
    singular="Global Secret",
    plural="Global Secrets",
    spec_type=SecretSpec,
    wrapped=False,
    admin_only=True,
    hashed_name=False,
    kds=Kds.GLOBAL_TO_ZONES | Kds.WRITABLE_ON_ZONE,
    validate=validate,
    example="""
        # The data is encoded in base64.
        name: shared-password
        data: ZXhhbXBsZQ==
    """,
)

CONFIG = Kind(
    name="Config",
    scope="global",
    path="",
    singular="Config",
    plural="Configs",
    spec_type=ConfigSpec,
    wrapped=False,
    hashed_name=False,
    kds=Kds.GLOBAL_TO_ZONES | Kds.WRITABLE_ON_ZONE,
)
