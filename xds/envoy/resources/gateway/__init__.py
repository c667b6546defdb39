"""Generate the Envoy resources of builtin gateways, which accept outside traffic as a MeshGateway defines.

Each port is one listener. Plain HTTP serves all host names of a port with one set of routes. HTTPS has a filter chain
per host name, selected by server name, with its own certificate and routes. TCP and TLS passthrough forward bytes.
Routes are defined by the MeshHTTPRoutes and MeshTCPRoutes that select the gateway, and are always separate resources.

    listeners      what a MeshGateway defines for one Dataplane
    hostnames      which host names a listener and a route have in common
    virtual_hosts  which routes serve which host name
    destinations   the clusters to which routes lead
    plan           the resources of a gateway
    encoding       their messages
"""
