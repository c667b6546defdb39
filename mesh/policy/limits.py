"""Limits of policy computation, each with its reason."""

from __future__ import annotations

INSPECT_STEPS_MAX = 250_000
"""Steps that one request of the inspection API may spend on rules by tags. A step examines or lists one tag or element.

That is enough for 12 tags that all overlap (4,096 rules; each further tag doubles them), or for 5,000 services that
are named one by one, and takes a few tenths of a second.
"""

COMBINED_STEPS_MAX = 1_000
"""Steps up to which Envoy gets Kuma's combinations of tags (ADR 67): 6 tags that all overlap, or about 50 services.
They take about a millisecond."""

EXCEPTION_COPIES_MAX = 8
"""Earlier selectors at each of which a later one is repeated as an exception. Beyond that, they share it."""

ITEMS_KEPT = 20_000
"""Resources whose plain form is cached: at about 2 KB each, 40 MB at most, and far more than a mesh has policies."""
