"""Serves the admission webhooks that inject sidecars, and that default and validate custom resources and Secrets."""
