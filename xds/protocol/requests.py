"""Decode the requests of a stream, and extract the client's description from the first one."""

from typing import Any

from google.protobuf.json_format import MessageToDict

from xds.config_source import NodeInfo, StreamRefused
from xds.limits import NODE_METADATA_BYTES_MAX
from xds.proto import msg, parse


def parse_request(full_name: str, data: bytes) -> Any:
    """Decode a request as the message with this name. Raises StreamRefused if it is malformed."""
    try:
        return parse(msg(full_name), data)
    except ValueError as error:
        raise StreamRefused("INVALID_ARGUMENT", str(error)) from None


def node_id_of(node: Any) -> str:
    """Return the ID of the node in a stream's first request. Raises StreamRefused if it has none."""
    if not node.id:
        raise StreamRefused("INVALID_ARGUMENT", "node.id: must be set in the first request of a stream")
    return str(node.id)


def node_info(node: Any) -> NodeInfo:
    """Convert an envoy.config.core.v3.Node to a NodeInfo.

    Raises:
        StreamRefused: The node has no ID, or its metadata is not JSON, or too large to be converted on the event loop.
    """
    node_id = node_id_of(node)
    fields = node.metadata.fields
    resource = fields["dataplane.resource"].string_value if "dataplane.resource" in fields else ""
    if node.metadata.ByteSize() - len(resource.encode()) > NODE_METADATA_BYTES_MAX:
        raise StreamRefused(
            "RESOURCE_EXHAUSTED",
            f"node.metadata: exceeds {NODE_METADATA_BYTES_MAX} bytes without dataplane.resource",
        )
    try:
        metadata = MessageToDict(node.metadata)
    except ValueError as error:  # such as NaN
        raise StreamRefused("INVALID_ARGUMENT", f"node.metadata: {error}") from None
    version = node.user_agent_build_version.version
    numbers = (version.major_number, version.minor_number, version.patch)
    return NodeInfo(
        id=node_id,
        cluster=node.cluster,
        metadata=metadata,
        version=".".join(map(str, numbers)) if any(numbers) else node.user_agent_version,
    )
