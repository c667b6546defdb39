"""Declare the Helm chart's values, and render its templates without Helm for `raftmesh install control-plane`."""
