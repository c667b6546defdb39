"""Generates, installs and removes the iptables or nftables rules that redirect a host's or pod's traffic to Envoy."""
