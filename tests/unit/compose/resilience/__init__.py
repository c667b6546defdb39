"""Resilience tests of Compose projects: fault injection, verification and reports."""
