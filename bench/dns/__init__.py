"""Compare the throughput and latency of the runner's DNS server with those of Envoy's DNS filter and dnsmasq."""
