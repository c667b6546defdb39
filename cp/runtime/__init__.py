"""Provide the foundations of a worker: its settings, live view, controller runtime, background tasks and metrics."""
