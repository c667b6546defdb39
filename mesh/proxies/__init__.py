"""Derives facts about proxies from stored resources, such as their identities, listeners, services and health.

It also holds the rules for the fields that a proxy may register itself, and for switching mTLS on or off in steps.
"""
