"""Generate the Envoy configuration of sidecars, gateways and zone proxies from the model in xds/model.

Begin with plans/sidecar.py, which lists the resources of a sidecar.
"""
