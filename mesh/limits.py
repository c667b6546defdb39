"""Limits on resources, each with its reason."""

# A name becomes part of DNS names, of Envoy resource names and of names with a zone's suffix.
NAME_CHARS_MAX = 253
# A mesh name is one DNS label: it is part of SPIFFE IDs and server names.
MESH_NAME_CHARS_MAX = 63
# MeshService, like a Kubernetes Service, is one DNS label.
SERVICE_NAME_CHARS_MAX = 63
LABEL_NAME_CHARS_MAX = 63
LABEL_VALUE_CHARS_MAX = 63
# RFC 1035: the longest host name; also for hostnames of listeners and templates.
HOSTNAME_CHARS_MAX = 253
# Envoy rejects token buckets that are refilled more often than every 50 ms.
RATE_INTERVAL_MIN_NS = 50_000_000
# Keys that the control plane generates: 8192 bits would take a minute.
NEW_RSA_BITS_MAX = 4096
# A provided CA in a Mesh: a certificate chain, and an RSA key of 8192 bits.
CERTIFICATES_BYTES_MAX = 64 << 10
KEY_BYTES_MAX = 8 << 10
# Errors reported for one document: enough to correct it, few enough to read and to send.
ERRORS_MAX = 1000
# A host name has at most 253 characters, a SPIFFE ID 2,048; a template for them need not be longer.
TEMPLATE_CHARS_MAX = 4_096
# Regular expressions written by users. Within these limits RE2 compiles one in at most 50 ms, and in a sixth of the
# memory that Envoy allows it.
REGEX_CHARS_MAX = 8_192
REGEX_UNICODE_CLASSES_MAX = 100
REGEX_INSTRUCTIONS_MAX = 100_000
# The length of a name or tags that raftmesh turns into a pattern: more than a certificate or a header can hold.
REGEX_LITERAL_CHARS_MAX = 131_072
# Units of work for all patterns of a MeshMetric, whose copies from other clusters are validated without a budget.
REGEX_WORK_MAX = 200_000
# Units of work (mesh/work) of one derivation, without those that it reads, and of one request: about two seconds.
# The largest derivation of a mesh with 1,000 services needs a twentieth of it.
WORK_MAX = 2_000_000
# The size of the substitute in the record of a quarantined resource. Escaping may double it.
SUBSTITUTE_BYTES_MAX = 384 << 10
# The size of a resource that is written (mesh/admission/sizes.py), such that it is checked and derived within WORK_MAX.
LIST_ITEMS_MAX = 1_000
MAP_ENTRIES_MAX = 256
RESOURCE_VALUES_MAX = 50_000
ROUTE_ENTRIES_MAX = 5_000
# The filter of each fault repeats the conditions of the earlier rules, so their cost grows with the square.
FAULT_HEADERS_MAX = 256

# Inbounds, outbounds and listeners of an ordinary proxy: a quarantined Dataplane is cut to this many.
ORDINARY_PORTS = 8

# Units of work (mesh/work) for the status of one policy, and for all statuses of one request or mesh.
STATUS_WORK_MAX = 500_000
STATUSES_WORK_MAX = 5_000_000
# Findings of one sort in a status, because people read them.
STATUS_FINDINGS_MAX = 10

DEFAULT_BUDGET_MIB = 16
"""The memory that one owner may add to another owner's proxy: a thirty-second of a sidecar's default limit."""

FREE_PORTS = 16
"""The ports of one Kubernetes Service that are not charged to the budget of its namespace."""
