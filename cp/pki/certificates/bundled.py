"""The CA of a MeshIdentity with the provider `Bundled`: generated in each zone, or given by the user."""

from __future__ import annotations

import os

from cp.pki.certificates.ca_backends import (
    LEAF_LIFETIME,
    LEAF_LIFETIME_S_MIN,
    Backend,
    ReadFile,
    secret_value,
)
from cp.pki.certificates.source_files import NotReadYet
from cp.pki.certificates.x509 import InvalidCa, Pair
from cp.runtime.settings.data_source_files import Unreadable
from mesh.formats.durations import parse_s
from mesh.formats.pem import certificates_in
from mesh.kinds.security.meshidentity import SecureDataSource, bundled_of, ca_secret_names
from mesh.limits import CERTIFICATES_BYTES_MAX
from mesh.naming import kri_of
from mesh.reader import Reader
from mesh.resource import Resource

# The author of a MeshIdentity must not get at the other keys in the environment of the control plane.
ENV_PREFIX = "MESH_CA_"


def bundled_backend(reader: Reader, identity: Resource, read_file: ReadFile) -> Backend | None:
    """Return the CA of an identity, named by its KRI; None with another provider.

    Raises InvalidCa if a part is missing, NotReadYet while one of its files is being read.
    """
    bundled = bundled_of(identity)
    if bundled is None:
        return None
    if bundled.ca is None:
        certificate, key = (secret_value(reader, identity.mesh, name) for name in ca_secret_names(identity))
    else:
        certificate = _source(reader, identity.mesh, bundled.ca.certificate, "certificate", read_file)
        key = _source(reader, identity.mesh, bundled.ca.private_key, "privateKey", read_file)
    if len(certificate) <= CERTIFICATES_BYTES_MAX:  # a longer one is refused unread
        certificate = b"".join(certificates_in(certificate))  # it is published: never with a key beside it
    expiry = (bundled.certificate_parameters and bundled.certificate_parameters.expiry) or LEAF_LIFETIME
    return Backend(kri_of(identity), Pair(certificate, key), max(parse_s(expiry), LEAF_LIFETIME_S_MIN))


def _source(
    reader: Reader, mesh: str, source: SecureDataSource | None, field: str, read_file: ReadFile
) -> bytes:
    path = f"spec.provider.bundled.ca.{field}"
    match source:
        case SecureDataSource(type="Secret", secret_ref=ref) if ref is not None:
            return secret_value(reader, mesh, ref.name)
        case SecureDataSource(type="InsecureInline", insecure_inline=inline) if inline is not None:
            return inline.value.encode()
        case SecureDataSource(type="EnvVar", env_var=variable) if variable is not None:
            if not variable.name.startswith(ENV_PREFIX):
                raise InvalidCa(f"{path}.envVar.name: must begin with {ENV_PREFIX}")
            if variable.name not in os.environ:
                raise InvalidCa(f"{path}.envVar: {variable.name} is not set; set it on every replica")
            return os.fsencode(os.environ[variable.name])
        case SecureDataSource(type="File", file=file) if file is not None:
            try:
                return read_file(file.path)
            except NotReadYet:
                raise
            except Unreadable as error:
                raise InvalidCa(f"{path}.file: {error}") from None
    raise InvalidCa(f"{path}: must be defined")
