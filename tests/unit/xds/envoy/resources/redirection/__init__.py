"""Envoy's configuration for transparent proxying and DNS."""
