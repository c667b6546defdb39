"""Inject faults into replicas under Docker Compose, and validate the results (`python -m chaos.containers`)."""
