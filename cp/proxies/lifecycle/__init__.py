"""Record the lifecycle of proxies in the Raft log: their registration, connections, status and removal."""
