"""The security profile: new installations get safe defaults, and others keep their behaviour (ADR 163)."""

from __future__ import annotations

from cp.runtime.settings.schema import Config
from mesh.records import STRICT_PROFILE
from mesh.records.record import HasRecords
from mesh.view import View


def is_strict(config: Config, reader: HasRecords) -> bool:
    """Return whether the safe defaults apply: by `defaults.securityProfile`, or else by how the cluster was founded."""
    return resolve_strict(config, STRICT_PROFILE.stored(reader) is not None)


def resolve_strict(config: Config, is_founded_strict: bool) -> bool:
    """Return the same as `is_strict`, for a caller that has no view."""
    profile = config.defaults.security_profile
    if profile == "auto":
        return is_founded_strict
    return profile == "strict"


def writes_need_role(config: Config, reader: HasRecords) -> bool:
    """Return whether `access.type: static` lets users without a role only read. An open API lets everyone write."""
    return is_strict(config, reader) and not config.api_server.authn.open_to_network


def http_host(config: Config, view: View) -> str:
    """Return the address of the API's port without TLS. Until a replica has a view, it takes its cluster for new."""
    strict = is_strict(config, view) if len(view) else resolve_strict(config, is_founded_strict=True)
    return config.api_server.http.host(is_strict=strict)
