"""Runs a proxy's DNS server, which resolves mesh host names and forwards other queries to the host's resolvers.

Envoy's DNS filter is no faster for the mesh's names, and cannot take this place. It stops when Envoy restarts, and has
no names until its listener arrives. It answers only queries for addresses and services, and only by UDP. For a name
without an IPv6 address it returns NXDOMAIN, after which some clients do not ask for the IPv4 address. Both servers in a
row could each fail, and would look up other names twice. Only runners without a DNS server get the filter.

It parses messages itself, because dnspython needs many times the CPU time for each query.
"""
