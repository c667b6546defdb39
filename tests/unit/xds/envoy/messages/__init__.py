"""The builders of Envoy's cluster, route and TLS messages."""
