"""Provide the command line's own documentation: examples for `--help`, man pages, completion and `raftmesh docs`."""
