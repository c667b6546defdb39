"""The message filter between pysyncobj's core and the network, which restores Raft's rules."""
