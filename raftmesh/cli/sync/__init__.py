"""`raftmesh sync`: keeps the resources of a control plane equal to those of a folder (ADR 84)."""
