"""Controllers of MeshIdentities and of mTLS rollouts."""
