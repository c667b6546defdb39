"""A worker's in-memory copy of all resources (its view), its recent history, and the checks that it is current."""
