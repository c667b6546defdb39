"""A host's address, names, connections and desired rules."""
