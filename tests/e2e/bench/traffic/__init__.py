"""The benchmark of the traffic diagnosis."""
