"""Merging policies into inbound and outbound rules."""
