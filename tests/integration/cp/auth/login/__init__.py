"""OpenID Connect logins and their sessions."""
