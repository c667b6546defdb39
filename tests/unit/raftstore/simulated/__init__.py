"""Scripted Raft scenarios, and the regressions that simulations have found."""
