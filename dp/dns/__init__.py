"""Runs a proxy's DNS server, which resolves mesh host names and forwards other queries to the host's resolvers."""
