"""Compare the replicated store with etcd: writes, reads, watches, failover and restart."""
