"""The Gateway API: routes whose parents are Services (ADR 109), and Gateways with their routes (ADR 231).

objects        the fields that are read, and the watches
routes         the translators of routes, and their status
policies       the MeshHTTPRoutes, MeshTCPRoutes and MeshTimeouts of one route
rules          matches and filters
services       the Services to which routes refer
outside        the endpoints of backends that are outside the mesh
attachment     which listeners of a Gateway admit a route
gateways       the translators of Gateways and GatewayClasses, and their status
listeners      the validation of listeners
certificates   the TLS Secrets of listeners
deployments    the controller that provides the pods and the Service of a Gateway
"""
