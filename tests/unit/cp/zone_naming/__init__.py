"""The proposal that gives a running cluster its zone name."""
