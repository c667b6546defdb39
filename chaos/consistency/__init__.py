"""Run clients against a real cluster while faults are injected, and validate the history that they observe."""
