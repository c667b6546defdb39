"""The benchmark of requests through sidecars."""
