"""The analyzers that warn about resources."""
