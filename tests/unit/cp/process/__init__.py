"""A worker's extensions, logging and garbage collection."""
