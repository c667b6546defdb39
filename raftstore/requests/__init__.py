"""Tracks each write and linearizable read until its response or deadline, and forwards writes to the leader."""
