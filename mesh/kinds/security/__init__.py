"""The security kinds: identities, traffic permissions, end-user authorization, roles and secrets."""
