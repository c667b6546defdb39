"""The kinds of workloads, their credentials and their features: the dimensions of all tests that inject faults."""
