"""Policies: which ones apply to a proxy, their merged configuration, and where each value comes from.

From stored policies to a configuration there is one module for each step, all pure:

    matching/targetref    which policies of a kind select a proxy (`matched`), least important first
    matching/proxy        the facts of a proxy by which policies select it
    precedence            the order of importance for all merging
    merging/outbound      `to`: merged policy configs per destination (`outbound_rules`, `config_for`)
    merging/inbound       `rules` (and `from`): policy configs per inbound (`inbound_rules`)
    merging/last_match    `from` by tags of the client, as conditions for Envoy
    merging/subset        the same as combinations of tags, which the inspection API lists
    merging/single        policies with one `default` (`single_rule`)
    inspection/documents  the rules of a proxy and their origins, as the inspection API returns them

Example: the timeouts of a proxy towards one port of a service.

    found = matched(reader, dataplane, "MeshTimeout")
    rules = outbound_rules(reader, "MeshTimeout", dataplane.mesh, found.policies)
    rule = rules.config_for(kri_of(service), "http")
    timeouts = rule.config if rule else None     # and rule.origins

`found.key` identifies the policies; proxies with equal keys have equal outbound rules, so these are computed
once per key.  All reads go through the reader, so the engine knows when to compute them again.
"""
