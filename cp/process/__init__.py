"""Start and supervise a replica's store and worker processes, and assemble the components that each worker runs."""
