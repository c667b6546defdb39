"""Hostile tenants: the owners of a namespace, a service and a mesh attack the zone that they share (ADR 171).

`attempts` generates their writes, `zone` runs the real processes, `observer` records the effects of each write, and
`validator` judges them. tests/kubernetes/test_hostile_tenants.py provides the API server, and calls `attack`.
"""
