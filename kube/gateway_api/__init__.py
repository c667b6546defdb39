"""HTTPRoute and GRPCRoute of the Gateway API whose parent is a Service (ADR 109)."""
