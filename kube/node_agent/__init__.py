"""Implements the node agent, which installs the redirection rules of pods so that they need no privileges (ADR 224)."""
