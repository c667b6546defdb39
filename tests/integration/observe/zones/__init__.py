"""Global's queries for the traffic of its zones."""
