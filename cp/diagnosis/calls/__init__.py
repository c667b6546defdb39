"""Find the root causes of failing calls, from the stored state and the traffic that proxies report (ADR 96).

An *edge* is a pair of caller and destination in the service graph. The *window* is the recent period over which rates
are measured. The *suspects* of a cause are a filter that selects the recorded changes that may have introduced it.
"""
