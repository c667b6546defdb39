"""One node's Raft, sans-io: pysyncobj's core and the message filter around it."""
