"""`raftmesh doctor`: what is wrong with the replicas, the meshes or one proxy, and what to do about it."""
