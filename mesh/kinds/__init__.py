"""The kinds of resources. `ALL` lists every kind; there is no other registration."""

from __future__ import annotations

from mesh.kinds.base import Kind
from mesh.kinds.mesh import MESH
from mesh.kinds.observability.insights import (
    DATAPLANE_INSIGHT,
    MESH_INSIGHT,
    SERVICE_INSIGHT,
    ZONE_EGRESS_INSIGHT,
    ZONE_INGRESS_INSIGHT,
)
from mesh.kinds.policy_kinds import KINDS as POLICIES
from mesh.kinds.proxies.dataplane import DATAPLANE
from mesh.kinds.proxies.meshgateway import MESH_GATEWAY
from mesh.kinds.proxies.zoneproxy import ZONE_EGRESS, ZONE_INGRESS, ZONE_SERVICES
from mesh.kinds.security.accessrole import ACCESS_ROLE, ACCESS_ROLE_BINDING
from mesh.kinds.security.meshidentity import MESH_IDENTITY, MESH_TRUST
from mesh.kinds.security.secrets import CONFIG, GLOBAL_SECRET, SECRET
from mesh.kinds.services.hostnamegenerator import HOSTNAME_GENERATOR
from mesh.kinds.services.meshexternalservice import MESH_EXTERNAL_SERVICE
from mesh.kinds.services.meshservice import MESH_MULTI_ZONE_SERVICE, MESH_SERVICE
from mesh.kinds.services.others import MESH_OPEN_TELEMETRY_BACKEND, MESH_ZONE_ADDRESS, WORKLOAD
from mesh.kinds.zone import ZONE, ZONE_INSIGHT

KINDS: tuple[Kind, ...] = (
    ACCESS_ROLE,
    ACCESS_ROLE_BINDING,
    CONFIG,
    DATAPLANE,
    DATAPLANE_INSIGHT,
    GLOBAL_SECRET,
    HOSTNAME_GENERATOR,
    MESH,
    MESH_EXTERNAL_SERVICE,
    MESH_GATEWAY,
    MESH_IDENTITY,
    MESH_INSIGHT,
    MESH_MULTI_ZONE_SERVICE,
    MESH_OPEN_TELEMETRY_BACKEND,
    MESH_SERVICE,
    MESH_TRUST,
    MESH_ZONE_ADDRESS,
    SECRET,
    SERVICE_INSIGHT,
    WORKLOAD,
    ZONE,
    ZONE_EGRESS,
    ZONE_EGRESS_INSIGHT,
    ZONE_INGRESS,
    ZONE_INGRESS_INSIGHT,
    ZONE_INSIGHT,
    ZONE_SERVICES,
)

ALL: tuple[Kind, ...] = tuple(sorted((*KINDS, *POLICIES), key=lambda kind: kind.name))
