"""How people get a token: from an OpenID Connect provider, from a file on a replica's machine, or by a sign-in link."""
