"""Shared by all HTTP servers of the control plane: request bodies, JSON responses, timeouts for slow clients."""
