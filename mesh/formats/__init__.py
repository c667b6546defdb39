"""Parses and validates the text formats in resources and settings, such as durations, URLs, Go templates and YAML.

It also loads a process's settings from YAML, environment variables and flags.
"""
