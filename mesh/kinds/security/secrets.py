"""Secret and GlobalSecret, which hold confidential data, and Config, which holds the control plane's own state."""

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
    """Confidential data, such as a private key, a certificate or a password.

    Attributes:
        data: The secret value, base64-encoded.
    """

    data: KeyBytes = ""

    def value(self) -> bytes:
        """Return the decoded data; b"" if it is not base64, which validation refuses."""
        try:
            return base64.b64decode(self.data)
        except binascii.Error, ValueError:
            return b""


class ConfigSpec(Model):
    """A piece of the control plane's internal state.

    Attributes:
        config: The state, as text in a format that depends on the resource's name.
    """

    config: KeyMaterial = ""


def validate(resource: Resource, reader: Reader) -> Errors:
    """Check that the data is base64, and that the Secret reserved for rollouts contains a rollout."""
    if not checks.is_base64(resource.spec.data):
        yield FieldError("data", "has to be base64-encoded bytes")
    elif (resource.kind, resource.name) == ("Secret", RECORD) and parse_rollout(
        resource.spec.value()
    ) is None:
        yield FieldError(
            "name", "is reserved for `raftmesh mesh migrate-identity` and `rotate-ca`; choose another"
        )


def in_use(secret: Resource, reader: Reader) -> Errors:
    """Yield an error if a Secret must not be deleted, because it holds a CA that its mesh uses."""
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
    """Return the names of the Secrets that hold the certificate and the key of a CA backend."""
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
    arg_aliases=("global-secret",),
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
    spec_type=ConfigSpec,
    wrapped=False,
    hashed_name=False,
    kds=Kds.GLOBAL_TO_ZONES | Kds.WRITABLE_ON_ZONE,
)
