"""Implement the commands that read and write resources, such as `get`, `apply`, `plan`, `history` and `rollback`."""
