"""The admission webhooks: their server, and those for custom resources and Secrets."""
