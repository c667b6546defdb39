"""Implements a zone's KDS client, which syncs resources with Global and answers its requests about proxies."""
