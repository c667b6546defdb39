"""The records of issued tokens: their issuers, limits, renewals and removal (ADR 164)."""
