"""Computes which policies apply to a proxy, their merged configuration, and the policy that set each value.

Each step from the stored policies to a configuration is a module of pure functions:

    matching/proxy        extracts the labels, tags and endpoints by which policies select a proxy
    matching/targetref    finds the policies of one kind that select a proxy (`matched`)
    initial               marks the initial policies of a mesh, which yield to all others
    precedence            orders policies so that the one with the highest precedence is merged last
    merging/outbound      merges `to` into one config for each destination (`outbound_rules`, `config_for`)
    merging/inbound       merges `rules` and mesh-wide `from` into the configs for an inbound (`inbound_rules`)
    merging/last_match    turns `from` selectors into conditions on client tags, for Envoy
    merging/subset        expands the same selectors into the tag combinations that the inspection API lists
    merging/single        merges policies that have a single `default` (`single_rule`)
    elements              decides which entries apply to some traffic, and which override which
    inspection/documents  builds the inspection API's responses: a proxy's rules and their source policies

For example, this finds a proxy's timeouts for one port of a service:

    found = matched(reader, dataplane, "MeshTimeout")
    rules = outbound_rules(reader, "MeshTimeout", dataplane.mesh, found.policies)
    rule = rules.config_for(service_kri, "http")
    timeouts = rule.config if rule else None     # rule.origins names the policies

Proxies of a mesh with the same `found.key` have the same outbound rules, so these are computed once for each key. All
reads go through the reader, so that the incremental xDS engine knows when to recompute a result.
"""
