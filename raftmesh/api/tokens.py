"""Logins, issued tokens and revocations."""

LOGIN = "raftmesh-login"  # the claim `iss` of the tokens that users get by logging in
