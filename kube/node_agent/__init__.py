"""The node agent, which redirects the traffic of pods so that they need no privileges (ADR 224)."""
