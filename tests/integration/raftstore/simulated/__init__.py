"""Seeded simulations of a Raft cluster."""
