"""Control-plane processes with Kuma zones, a Kuma Global, and redirected proxies."""
