"""The learned destinations of workloads whose proxies load destinations on demand."""
