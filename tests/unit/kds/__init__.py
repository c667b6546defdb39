"""Synchronization between zones and Global, and its watermarks."""
