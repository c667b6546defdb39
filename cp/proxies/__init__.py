"""The control plane's side of proxies: the server that they connect to, and their lifecycle."""
