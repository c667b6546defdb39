"""`raftmesh zone` and its subcommands."""
