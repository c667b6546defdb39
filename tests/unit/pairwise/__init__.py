"""The dimensions of the pairwise suite."""
