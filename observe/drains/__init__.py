"""The open connections that a change closes, because Envoy drains a listener or a filter chain (ADR 148).

proxies.py        the proxies that can have connections, and their drain times
announcements.py  the warnings of `plan` and `apply`
counts.py         the connections that were closed, for `doctor` and guards
"""
