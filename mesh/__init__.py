"""The model of a mesh: kinds of resources, their validation, policies, and the view. Without I/O and clock.

It also holds what all other packages share: `backoff` and `concurrency`.
"""
