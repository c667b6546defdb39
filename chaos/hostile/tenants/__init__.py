"""Attack a shared zone as the owner of a namespace, a service or a mesh, and check that each is contained.

`attempts` generates their writes, `zone` runs the real processes, `observer` records the effects of each write, and
`validator` judges them. tests/kubernetes/test_hostile_tenants.py provides the API server, and calls `attack`.

The product's validation does not filter the attempts, because it would hide the faults of another build. A value
outside their vocabulary is never tried. HTTPRoutes and Gateways come from a fixed list.
"""
