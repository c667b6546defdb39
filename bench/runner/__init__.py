"""Compare the data-plane runner, `raftmesh dp run`, with kuma-dp."""
