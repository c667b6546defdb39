"""The limits on what a tenant's policies may affect."""
