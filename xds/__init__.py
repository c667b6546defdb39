"""Envoy's configuration, derived from the view (engine, model, envoy), and its server (protocol, server)."""
