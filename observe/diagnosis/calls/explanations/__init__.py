"""Explain why calls fail or are slow, and suggest a remedy."""
