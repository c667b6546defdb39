"""The runner's DNS server and its upstream resolvers."""
