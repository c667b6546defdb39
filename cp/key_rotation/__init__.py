"""Replaces all keys that a replica's disk or a backup holds, as one rollout (ADR 259)."""
