"""The values by which a host's redirection rules recognize Envoy's connections to the application (ADR 140).

The control plane puts them into Envoy's configuration, and the rules may be of another release. So they never change.
"""

from typing import Final

# The TTL, or IPv6 hop limit, of health probes. Unlike a firewall mark, it can be set without a capability.
PROBE_TTL: Final = 77
# The runner feature that asks the control plane to keep probes apart from the application's clients.
PROBE_FEATURE: Final = "feature-separate-probes"
# The firewall mark of connections from the client's address. It has none of the bits that kube-proxy uses.
ORIGINAL_SOURCE_MARK: Final = 0x56
