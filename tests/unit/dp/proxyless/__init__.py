"""A proxyless runner's cache, certificate files and server names."""
