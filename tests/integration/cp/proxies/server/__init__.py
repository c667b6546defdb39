"""The data-plane port: bootstrap, runner reports, token renewal and stream balancing."""
