"""Join tokens of proxies: the rules of their use, and the removal of their records."""
