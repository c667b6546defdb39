"""The messages of KDS, from a private descriptor pool, and the names of its gRPC methods.

The descriptors (messages.bin) are made from the files in protos/ by scripts/make_messages.py. The pool is private
because other packages may install modules for the same messages. Bytes are always made with `serialize`: otherwise the
order of protobuf's maps is random, and equal resources would have different versions.
"""

from pathlib import Path
from typing import Any, Final, cast

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from google.protobuf.message import DecodeError, Message

from kds.port import CallRefused

GLOBAL_TO_ZONE: Final = "/kuma.mesh.v1alpha1.KDSSyncService/GlobalToZoneSync"
ZONE_TO_GLOBAL: Final = "/kuma.mesh.v1alpha1.KDSSyncService/ZoneToGlobalSync"
CONFIGS: Final = "/kuma.mesh.v1alpha1.GlobalKDSService/StreamXDSConfigs"
STATS: Final = "/kuma.mesh.v1alpha1.GlobalKDSService/StreamStats"
CLUSTERS: Final = "/kuma.mesh.v1alpha1.GlobalKDSService/StreamClusters"
HEALTH_CHECK: Final = "/kuma.mesh.v1alpha1.GlobalKDSService/HealthCheck"
INSPECTIONS: Final = (CONFIGS, STATS, CLUSTERS)

MESSAGE_BYTES_MAX: Final = 10 << 20
"""Kuma refuses larger messages and ends the stream."""


def _load_pool() -> descriptor_pool.DescriptorPool:
    data = Path(__file__).with_name("messages.bin").read_bytes()
    pool = descriptor_pool.DescriptorPool()
    for file in descriptor_pb2.FileDescriptorSet.FromString(data).file:
        pool.AddSerializedFile(file.SerializeToString())
    return pool


_POOL = _load_pool()


def message_class(full_name: str) -> type[Any]:
    """Return the class of a message, e.g. "kuma.mesh.v1alpha1.Mesh". Raises KeyError.

    It is typed as Any because its fields are known at run time only.
    """
    return cast("type[Any]", message_factory.GetMessageClass(_POOL.FindMessageTypeByName(full_name)))


DeltaRequest = message_class("envoy.service.discovery.v3.DeltaDiscoveryRequest")
DeltaResponse = message_class("envoy.service.discovery.v3.DeltaDiscoveryResponse")
KumaResource = message_class("kuma.mesh.v1alpha1.KumaResource")
ConfigRequest = message_class("kuma.mesh.v1alpha1.XDSConfigRequest")
ConfigResponse = message_class("kuma.mesh.v1alpha1.XDSConfigResponse")
StatsRequest = message_class("kuma.mesh.v1alpha1.StatsRequest")
StatsResponse = message_class("kuma.mesh.v1alpha1.StatsResponse")
ClustersRequest = message_class("kuma.mesh.v1alpha1.ClustersRequest")
ClustersResponse = message_class("kuma.mesh.v1alpha1.ClustersResponse")
HealthResponse = message_class("kuma.mesh.v1alpha1.ZoneHealthCheckResponse")


def serialize(message: Message) -> bytes:
    """Serialize a protobuf message deterministically, so that equal content gives equal bytes in every process."""
    return message.SerializeToString(deterministic=True)


def parse(cls: type[Any], data: bytes) -> Any:
    """Parse a protobuf message of the given class. Raises ValueError, with the class's name, if it is malformed."""
    try:
        return cls.FromString(data)
    except DecodeError as error:
        raise ValueError(f"not a {cls.DESCRIPTOR.name}: {error}") from None


def parse_from_peer(cls: type[Any], data: bytes) -> Any:
    """Like `parse`, but raise CallRefused, which ends the peer's call."""
    try:
        return parse(cls, data)
    except ValueError as error:
        raise CallRefused("INVALID_ARGUMENT", str(error)) from None
