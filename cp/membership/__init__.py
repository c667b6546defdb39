"""Replicas that join with a token: their files, their admission and their promotion to voters (ADR 188)."""
