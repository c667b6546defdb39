"""The base of all sections of the settings, and the types that they share."""

from __future__ import annotations

from typing import Annotated, Literal

import msgspec
from msgspec import Meta

TlsVersion = Literal["", "TLSv1_2", "TLSv1_3"]
Port = Annotated[int, Meta(ge=0, le=65535, description="a port; 0 picks a free one")]
Count = Annotated[int, Meta(ge=1)]
Duration = Annotated[float, Meta(ge=0, extra={"duration": True})]
Secret = Annotated[str, Meta(extra={"secret": True})]


class Section(msgspec.Struct, frozen=True, rename="camel", forbid_unknown_fields=True):
    """Base of all sections: camelCase on the outside, as in Kuma's file.

    Docstrings are the text of docs/reference/settings.md: first about the section, then `name: meaning.` for each
    setting. These hold wherever a section does not say otherwise.

    enabled: whether it is served. interface: the address to listen on. port, server_port, grpc_port: the port to
    listen on; 0 picks a free one. tls_enabled: whether the port uses TLS. tls_cert_file: the server's certificate
    (PEM); "" for that of `general`, else of `raft.tlsDir`, else a self-signed one. tls_key_file: its key (PEM).
    tls_min_version: the oldest accepted version of TLS; "" as in `general`. tls_max_version: the newest; "" as in
    `general`. tls_cipher_suites: those of TLS 1.2, by their IANA names; empty as in `general`.
    """


class Limits(Section, frozen=True):
    """Limits for the clients of a port, per worker process (docs/operations/limits.md).

    head_timeout: for the request line and headers. write_timeout: for a client that does not read its response.
    idle_timeout: between two requests. connections_per_address: open connections of one client.
    """

    connections_per_address: Count = 100
    head_timeout: Duration = 10.0
    write_timeout: Duration = 30.0
    idle_timeout: Duration = 15.0
