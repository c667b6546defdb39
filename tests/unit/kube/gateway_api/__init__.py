"""The translation of Gateway API gateways and routes."""
