"""The directory that a runner shares with its application: gRPC's bootstrap, the certificate, and the socket.

The directory alone decides who may read them: whoever may enter it has the workload's identity.
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from pathlib import Path
from typing import Any, Final

from dp.errors import BadInput, Unwritable
from dp.proxyless.messages import Secret
from mesh.proxies.types import CERTIFICATE_PROVIDER, SERVER_LISTENER
from raftstore import private_files

BOOTSTRAP: Final = "bootstrap.json"
SOCKET: Final = "xds.sock"
# The key and its certificate are one file, so that they are replaced together.
IDENTITY: Final = "identity.pem"
ROOTS: Final = "ca.pem"
REFRESH_S: Final = 1
# Without it, Go cannot call other zones.
GRPC_VARIABLES: Final = {"GRPC_EXPERIMENTAL_XDS_SNI": "true"}


def check_closed(directory: Path) -> None:
    """Check that only the owner and the group of a directory can enter it. Raises BadInput."""
    if directory.stat().st_mode & 0o007:
        raise BadInput(
            f"--proxyless-dir {directory}: all users could read the workload's key; run `chmod o= {directory}`, and "
            "give it the application's group"
        )


def write_bootstrap(directory: Path, node_id: str) -> None:
    """Write the file that GRPC_XDS_BOOTSTRAP names. Raises Unwritable."""
    server = {
        "server_uri": f"unix://{directory / SOCKET}",
        "channel_creds": [{"type": "insecure"}],
        "server_features": ["xds_v3"],
    }
    watched = {
        "certificate_file": str(directory / IDENTITY),
        "private_key_file": str(directory / IDENTITY),
        "ca_certificate_file": str(directory / ROOTS),
        "refresh_interval": f"{REFRESH_S}s",
    }
    bootstrap = {
        "xds_servers": [server],
        "node": {"id": node_id, "locality": {"zone": ""}},
        "certificate_providers": {CERTIFICATE_PROVIDER: {"plugin_name": "file_watcher", "config": watched}},
        "server_listener_resource_name_template": SERVER_LISTENER,
    }
    _write(directory / BOOTSTRAP, json.dumps(bootstrap, indent=2).encode())


def write_secrets(directory: Path, resources: Iterable[Any]) -> None:
    """Write the certificate and the CAs that are among some resources. Raises Unwritable."""
    for secret in (Secret.FromString(each.resource.value) for each in resources):
        if secret.HasField("tls_certificate"):
            pair = secret.tls_certificate
            _write(
                directory / IDENTITY,
                pair.certificate_chain.inline_bytes + b"\n" + pair.private_key.inline_bytes,
            )
        elif secret.HasField("validation_context"):
            _write(directory / ROOTS, secret.validation_context.trusted_ca.inline_bytes)


def _write(path: Path, content: bytes) -> None:
    try:
        private_files.write_private(path, content, mode=0o644, durable=False)
    except OSError as error:
        raise Unwritable(
            f"--proxyless-dir: {path} cannot be written: {error.strerror}; free up space, or use another one"
        ) from None
