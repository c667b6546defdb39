"""The API's routing, documents, quotas and proxy access."""
