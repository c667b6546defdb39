"""Implement the commands that run replicas, proxies and the demo (`cp run`, `dp run`, `up`), or set up their hosts."""
