"""Discovery for Prometheus: the addresses at which it scrapes the metrics of proxies."""
