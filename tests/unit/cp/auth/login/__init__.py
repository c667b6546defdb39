"""OpenID Connect identities, and the local administrator."""
