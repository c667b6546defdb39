"""Parsers for names, durations, templates and YAML: strings in, values or errors out."""
