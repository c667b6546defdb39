"""Fields that are accepted, so that documents for Kuma can be used unchanged, but have no effect in this release.

This is the only list of them. Whoever writes such a field is told so by the API, `apply`, `plan` and `lint`, and the
control plane names stored ones when it starts. A test verifies that all other fields have an effect
(tests/unit/effects/test_fields.py): a new field that is forgotten fails it.

A path names a field, or a struct with everything in it; `[]` stands for each item of a list.
"""

from __future__ import annotations

from collections.abc import Mapping
from types import MappingProxyType

from mesh.kinds.mesh import EXTERNAL_TYPES

# (name of a list, `type` of an item) in which all fields have an effect.
EXCEPTIONS = tuple(("backends", each) for each in EXTERNAL_TYPES)

_LEGACY = "Kuma only uses it with {0}, which was removed; use {1}"
_EXTENSION = "raftmesh has no extensions"

FIELDS: Mapping[str, Mapping[str, str]] = MappingProxyType(
    {
        "Dataplane": {
            "metrics.name": "the Mesh chooses the backend",
            "networking.transparentProxying.reachableBackends.refs[].namespace": "VMs have no namespaces",
        },
        "HostnameGenerator": {"extension": _EXTENSION},
        "Mesh": {
            "logging": _LEGACY.format("TrafficLog", "MeshAccessLog"),
            "mtls.backends[].dpCert.requestTimeout": "certificates are issued without a request to another service",
            "mtls.backends[].rootChain.requestTimeout": "CAs are read without a request to another service",
            "mtls.skipValidation": "CAs are checked when they are used",
            "tracing": _LEGACY.format("TrafficTrace", "MeshTrace"),
        },
        "MeshExternalService": {"extension": _EXTENSION},
        "MeshGateway": {
            "conf.listeners[].tls.certificates[].file": (
                "store the certificate and its key in a Secret, and name it in 'secret'"
            ),
            "conf.listeners[].tls.options": "there are no options",
        },
        "MeshIdentity": {"provider.extension": _EXTENSION},
        "MeshOpenTelemetryBackend": {
            "env": "only runners of Kuma use the environment of their host, and only for collectors with gRPC"
        },
        "MeshTrust": {"origin": "the control plane writes status.origin"},
        "ZoneIngress": {
            "availableServices[].externalService": _LEGACY.format("ExternalService", "MeshExternalService")
        },
    }
)
