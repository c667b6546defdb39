"""The listeners and clusters of inbounds, outbounds and zone proxies."""
