"""The commands that migrate from Kuma, and back to it."""
