"""Implement `raftmesh sync`, which keeps a control plane's resources equal to those in a folder (ADR 84)."""
