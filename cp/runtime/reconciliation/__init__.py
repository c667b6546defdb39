"""The controller runtime (ADR 85). To write a controller, start with controller.py."""
