"""Give API tokens to people: through an OpenID Connect provider, a file on a replica's machine, or a sign-in link."""
