"""Who calls whom, from the load reports of proxies: rates of the last hour, calls of the last days (ADR 47, 48)."""
