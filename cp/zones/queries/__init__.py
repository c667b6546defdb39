"""What Global asks zones of raftmesh about that is not in the log, and how they respond (ADR 103)."""
