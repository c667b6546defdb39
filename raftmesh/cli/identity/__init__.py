"""Implement `raftmesh mesh`, which creates a mesh with mTLS, shows its certificate issuers, and starts CA rollouts."""
