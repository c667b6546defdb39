"""Limits of the model, with their reasons."""

# Lists of destinations that are remembered so that equal Dataplanes share them: one or two kB each.
SHARED_FACTS_MAX = 1_024

# Server names in the permissions of an egress up to which each of its filter chains gets the rules for all of them.
SHARED_SERVER_NAMES_MAX = 16
