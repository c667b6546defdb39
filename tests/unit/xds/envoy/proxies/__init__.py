"""The configuration of connected proxies: metadata, precomputation and on-demand loading."""
