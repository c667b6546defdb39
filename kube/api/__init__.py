"""The API server: its objects, requests, watches and Events."""
