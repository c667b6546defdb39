"""The generation and grading of random outages."""
