"""The Raft store on real disks and sockets, and its simulation."""
