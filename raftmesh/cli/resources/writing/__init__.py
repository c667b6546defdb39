"""Provide the steps that all writing commands share: preconditions, batching, and confirmation of harmful changes."""
