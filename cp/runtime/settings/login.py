"""Checks of the settings for logins (`apiServer.authn.oidc`)."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

from cp.runtime.settings.schema import ApiAuthn, Oidc
from mesh.formats.urls import is_confidential

_PATH = "apiServer.authn.oidc"


def login_errors(authn: ApiAuthn) -> Iterator[str]:
    """One message for each error; none if nothing of the section is set."""
    oidc = authn.oidc
    if oidc == Oidc():
        return
    if not is_confidential(oidc.issuer):
        yield f"{_PATH}.issuer: {oidc.issuer!r} must be the https URL of the provider"
    if not oidc.client_id:
        yield f"{_PATH}.clientId: must be the id of a client of the provider that may use the device flow"
    if oidc.ca_cert_file and not Path(oidc.ca_cert_file).is_file():
        yield f"{_PATH}.caCertFile: file does not exist: {oidc.ca_cert_file}"
    if not oidc.mappings:
        yield f"{_PATH}.mappings: must list who may log in, e.g. [{{group: platform, memberOf: [ops]}}]"
    for position, mapping in enumerate(oidc.mappings):
        if bool(mapping.group) == bool(mapping.user):
            yield f"{_PATH}.mappings[{position}]: exactly one of group and user must be set"
    if not (authn.tokens.enable_issuer and authn.tokens.validator.use_secrets):
        yield f"{_PATH}: a login issues a token, so enableIssuer and useSecrets of apiServer.authn.tokens must be true"
