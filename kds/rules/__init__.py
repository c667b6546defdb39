"""Decides which resources are copied between zones and Global, in which form, and which copies a receiver accepts.

The rules do no I/O, and both Kuma's KDS and the native event stream use them.
"""
