"""Harmful and harmless changes under guards, with real Envoys and the noise of a public site."""
