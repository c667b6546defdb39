"""Tell Prometheus where to scrape proxies, and audit derived configurations. Traffic statistics are in `observe`."""
