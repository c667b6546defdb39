"""Run the data-plane port (5678), where proxies enroll, get their bootstrap, renew tokens and open xDS streams."""
