"""Kuma's KDS protocol, including replays of recorded streams."""
