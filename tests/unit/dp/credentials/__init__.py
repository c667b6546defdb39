"""The choice and renewal of a proxy's token."""
