"""Writes the limits of the code into the manual's page of limits, whose other text is written by hand."""

import re
from pathlib import Path

from cp import limits as cp
from cp.isolation import limits as isolation
from cp.net import descriptors, listener
from cp.net.tls.server import UNFINISHED_MAX
from cp.observability.monitoring.server import WAITING_MAX
from mesh import limits as mesh
from mesh.admission.sizes import LONG_LISTS
from raftmesh.cli.resources import documents
from raftmesh_api.transport import user_files
from raftmesh_api.transport.limits import TRANSACTION_BYTES_MAX
from raftmesh_base.document_limits import DOCUMENT_BYTES_MAX, DOCUMENT_DEPTH_MAX, YAML_VALUES_MAX
from raftstore import limits as store
from xds import limits as xds

PAGE = Path(__file__).parents[2] / "docs/operations/limits.md"
_NUMBER = r"\d(?:[\d,.]*\d)?"
_KIB = 1 << 10
_MIB = 1 << 20

# A phrase that the page has once, and the value of each `{}` in it.
_PHRASES: dict[str, tuple[float, ...]] = {
    "at most {} are allowed": (mesh.MAP_ENTRIES_MAX,),
    "`refs` | {} |": (LONG_LISTS["refs"],),
    "`inbound` | {} |": (LONG_LISTS["inbound"],),
    "any other list | {} |": (mesh.LIST_ITEMS_MAX,),
    "labels and tags | {} |": (mesh.MAP_ENTRIES_MAX,),
    "of a resource | {} |": (mesh.RESOURCE_VALUES_MAX,),
    "of a MeshHTTPRoute | {} |": (mesh.ROUTE_ENTRIES_MAX,),
    "of a MeshFaultInjection | {} |": (mesh.FAULT_HEADERS_MAX,),
    "in JSON or YAML | {} |": (cp.DOCUMENT_NODES_MAX,),
    "with aliases expanded | {} |": (YAML_VALUES_MAX,),
    "levels of a document | {} |": (DOCUMENT_DEPTH_MAX,),
    "{} MiB with resources, {} MiB with settings, {} KiB with": (
        documents.FILE_BYTES_MAX / _MIB,
        user_files.FILE_BYTES_MAX / _MIB,
        user_files.TOKEN_FILE_BYTES_MAX / _KIB,
    ),
    "for a file, {} MiB": (DOCUMENT_BYTES_MAX / _MIB,),
    "{} counted units": (mesh.WORK_MAX,),
    "the check of a write | {} s": (isolation.STALL_S,),
    "does not return | {} s": (isolation.NATIVE_STALL_S,),
    "on the event loop | {} s": (isolation.RESTART_AFTER_S,),
    "its first {} inbounds": (mesh.ORDINARY_PORTS,),
    "{} unauthenticated ones, {} in total": (store.HANDSHAKES_PER_ADDRESS_MAX, store.HANDSHAKES_MAX),
    "TLS handshake | {} s | {} s | no TLS | {} s": (
        cp.HANDSHAKE_S,
        listener.HANDSHAKE_TIMEOUT_S,
        store.HANDSHAKE_S,
    ),
    "{} s for the first message, {} KiB": (store.HANDSHAKE_S, store.HELLO_BYTES_MAX / _KIB),
    "{} MiB, transactions {} MiB": (cp.BODY_BYTES_MAX / _MIB, TRANSACTION_BYTES_MAX / _MIB),
    "bootstrap requests {} s": (cp.BODY_TIMEOUT_S,),
    "on a stream {} MiB, {} MiB without": (
        xds.REQUEST_BYTES_MAX / _MIB,
        xds.UNVERIFIED_REQUEST_BYTES_MAX / _MIB,
    ),
    "{} MiB, then the connection": (store.PEER_BACKLOG_BYTES_MAX / _MIB,),
    "{} watches": (cp.WATCHES_MAX,),
    "{} per address that are not admitted": (xds.UNADMITTED_PER_ADDRESS_MAX,),
    "{} s for the first request; {} per proxy": (xds.FIRST_REQUEST_TIMEOUT_S, xds.STREAMS_PER_PROXY_MAX),
    "{} min without a stream; with one, pings after {} s": (
        xds.CONNECTION_IDLE_MAX_S / 60,
        xds.KEEPALIVE_INTERVAL_S,
    ),
    "at most {}, for its log": (descriptors.RESERVED_MAX,),
    "nor answered | {} MiB per address | {} MiB": (
        cp.HTTP_UNAUTHENTICATED_BYTES_PER_ADDRESS_MAX / _MIB,
        cp.HTTP_UNAUTHENTICATED_BYTES_MAX / _MIB,
    ),
    "authenticated stream | {} MiB per address | {} MiB": (
        xds.UNAUTHENTICATED_CONNECTION_BYTES_PER_ADDRESS_MAX / _MIB,
        xds.UNAUTHENTICATED_CONNECTION_BYTES_MAX / _MIB,
    ),
    "not verified | {} MiB per address | {} MiB": (
        xds.UNVERIFIED_BYTES_PER_ADDRESS_MAX / _MIB,
        xds.UNVERIFIED_BYTES_MAX / _MIB,
    ),
    "{} MiB per token | {} MiB": (xds.VERIFIED_BYTES_PER_TOKEN_MAX / _MIB, xds.VERIFIED_BYTES_MAX / _MIB),
    "{} % of a core per address, after {} s": (
        100 * xds.UNAUTHENTICATED_CPU_SHARE,
        xds.UNAUTHENTICATED_CPU_BURST_S,
    ),
    "is closed after {} s": (xds.CONNECTION_UNADMITTED_CPU_S_MAX,),
    "{} % of a core per proxy, after {} s": (100 * xds.PROXY_CPU_SHARE, xds.PROXY_CPU_BURST_S),
    "up to {}\nclients": (WAITING_MAX,),
    "beyond {}\nof them": (UNFINISHED_MAX,),
}


def page() -> str:
    """Return the page with the current limits. Raises ValueError if it lacks one of the phrases."""
    text = PAGE.read_text()
    for phrase, values in _PHRASES.items():
        pattern = _NUMBER.join(map(re.escape, phrase.split("{}")))
        text, count = re.subn(pattern, phrase.format(*(f"{value:,.10g}" for value in values)), text)
        if count != 1:
            raise ValueError(f"{PAGE.name} must have {phrase!r} once; update the phrase in {__name__}")
    return text
