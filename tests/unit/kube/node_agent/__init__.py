"""The node agent, which redirects the traffic of pods."""
