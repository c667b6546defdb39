"""The validation of identities and secrets."""
