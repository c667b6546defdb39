"""Keeps a control plane that may know less than its proxies from telling them so (docs/adr/0070)."""
