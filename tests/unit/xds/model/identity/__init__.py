"""SPIFFE IDs, server names, name constraints and permissions."""
