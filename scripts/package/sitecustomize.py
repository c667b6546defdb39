"""Lets the packaged Python trust the certificate authorities of its host. It has none of its own."""

import os

_BUNDLES = (
    "/etc/ssl/certs/ca-certificates.crt",  # Debian and Ubuntu
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",  # Fedora and RHEL
    "/etc/ssl/ca-bundle.pem",  # SUSE
)

os.environ.setdefault("SSL_CERT_DIR", "/etc/ssl/certs")
if bundle := os.environ.get("SSL_CERT_FILE") or next(filter(os.path.exists, _BUNDLES), ""):
    # gRPC and Requests would use their own lists, which no update of the host reaches.
    for variable in ("SSL_CERT_FILE", "GRPC_DEFAULT_SSL_ROOTS_FILE_PATH", "REQUESTS_CA_BUNDLE"):
        os.environ.setdefault(variable, bundle)
