"""Canary releases under real traffic."""
