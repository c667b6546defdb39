"""The parsers for durations, URLs, regular expressions, templates and YAML."""
