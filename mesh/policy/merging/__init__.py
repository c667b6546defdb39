"""Merges the policies that select a proxy into configs for each destination, each inbound or the whole proxy."""
