"""Compare calls with their baseline, between instances, and between the two ends of an edge."""
