"""The contract of raftmesh's own HTTP routes: their paths, request bodies and responses (ADR 176).

The server's handlers, `/openapi.json`, the Python client and the commands all use these declarations. The package
imports only msgspec and the standard library, so that applications can use the client without loading the server.
"""
