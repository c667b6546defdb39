"""Limits of the model, with their reasons."""

# The destination lists that are interned, so that equal Dataplanes share them: one or two kB each.
SHARED_FACTS_MAX = 1_024

# If an egress's permissions mention at most this many server names, each filter chain gets the rules for all of them.
SHARED_SERVER_NAMES_MAX = 16
