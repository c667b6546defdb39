"""The sources of changes that wait for an operator."""
