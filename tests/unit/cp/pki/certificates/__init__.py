"""CA backends, and the issuance and renewal of certificates."""
