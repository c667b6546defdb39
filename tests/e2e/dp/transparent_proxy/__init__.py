"""Traffic redirection in a real kernel: installation, client addresses, firewalld and guests."""
