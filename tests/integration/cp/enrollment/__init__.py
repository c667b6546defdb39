"""Proxy enrollment with join tokens, and the files of joined replicas."""
