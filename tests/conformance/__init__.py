"""Kuma's own test cases, run against raftmesh's API, policy rules, Envoy configuration and commands."""
