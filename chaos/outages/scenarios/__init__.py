"""Declare the outage scenarios, grouped by subject.

Every module here is imported automatically, and declares its scenarios with `@scenario`.
"""
