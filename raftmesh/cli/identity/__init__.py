"""`raftmesh mesh`: shows the certificate issuers of a mesh, and starts and follows the rollouts that change them."""
