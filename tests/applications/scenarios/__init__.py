"""The scenarios, by subject. Every module in this package is loaded."""
