"""Define the workloads, credentials and features that fault tests vary, and choose cases that cover all pairs."""
