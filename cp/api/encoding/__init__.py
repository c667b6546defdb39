"""Encode resources and log events as JSON, once for all the responses and watchers that share them."""
