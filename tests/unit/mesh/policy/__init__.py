"""Policy binding, metadata and precedence."""
