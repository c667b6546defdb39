"""The command lines of kumactl and kuma-dp: what they accept, and what raftmesh does with it (ADR 78)."""
