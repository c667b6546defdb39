"""`raftmesh mesh`: moves the proxies of a mesh from one issuer of certificates to another, step by step."""
