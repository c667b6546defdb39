"""What the mesh remembers of workloads whose proxies load destinations on demand."""
