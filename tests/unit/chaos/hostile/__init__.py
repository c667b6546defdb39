"""The attacks of hostile tenants and zones."""
